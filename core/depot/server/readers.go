package server

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// chainedTeam is the stored list of a team with a chain. It does not change.
type chainedTeam struct {
	*teamlist.InForce
	shelf string // its depot.ShelfID
}

// teamCache spares each request that reads the verification of the lists. It is safe for concurrent use.
type teamCache struct {
	mu     sync.Mutex
	byName map[string]cachedTeam
}

type cachedTeam struct {
	file os.FileInfo
	team *chainedTeam // nil without a chain
}

// chainedTeams returns the teams by ID. It looks at each file, because the depot's operator can remove one.
func (s *Server) chainedTeams() (map[string]*chainedTeam, error) {
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()

	entries, err := os.ReadDir(s.teams)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	current := map[string]cachedTeam{}
	teams := map[string]*chainedTeam{}
	for _, e := range entries {
		if !teamlist.IsTeamID(e.Name()) {
			continue
		}
		cached, err := s.cache.byName[e.Name()].refreshed(filepath.Join(s.teams, e.Name()))
		if err != nil {
			return nil, err
		}
		current[e.Name()] = cached
		if cached.team != nil {
			teams[e.Name()] = cached.team
		}
	}

	s.cache.byName = current
	return teams, nil
}

func (c cachedTeam) refreshed(path string) (cachedTeam, error) {
	file, err := os.Stat(path)
	if err != nil || (os.SameFile(file, c.file) && file.ModTime().Equal(c.file.ModTime()) && file.Size() == c.file.Size()) {
		return c, err
	}
	text, err := artifact.ReadFile(path, signerfile.MaxTeamText)
	c = cachedTeam{file: file}
	if inForce, _ := teamlist.Load(text); inForce != nil { // a damaged chain counts as none
		c.team = &chainedTeam{inForce, depot.ShelfID(string(inForce.Head.Identity()))}
	}
	return c, err
}

var (
	errNoTeam = refusal{depot.StatusNoTeam, "it does not have the team's member list yet; the next command that a member runs uploads it"}
	// An older fleet prints this text.
	errNoPass = refusal{http.StatusUnauthorized, "only the team's current keys can read this; if you have one, update fleet"}
)

// requestedTeam returns the team whose ID is in the path.
func (s *Server) requestedTeam(r *http.Request) (*chainedTeam, error) {
	teams, err := s.chainedTeams()
	team := teams[r.PathValue("team")]
	if team == nil && err == nil {
		err = errNoTeam
	}
	return team, err
}

func (s *Server) givePass(w http.ResponseWriter, r *http.Request) error {
	team, err := s.requestedTeam(r)
	if err != nil {
		return err
	}

	var signed depot.SignedRequest
	if json.NewDecoder(io.LimitReader(r.Body, maxReservationRequest)).Decode(&signed) != nil {
		return errNotValid
	}

	if err := s.checkRestoredSigner(wire.NamespacePass, signed); err != nil {
		return err
	}

	signer, err := s.verify(slices.DeleteFunc(team.Signers(), s.expired), wire.NamespacePass, signed)
	if err != nil {
		return refusal{http.StatusForbidden, "your SSH key has expired or is not in the depot's copy of the team's member list"}
	}

	if err := s.checkPassRequest(signed.Text, team.Head.Team); err != nil {
		return err
	}

	reservation := depot.NewSignedReservation(s.identity.secret, depot.Terms{Until: s.now().Add(depot.PassLifetime), Signer: signer})
	io.WriteString(w, reservation.PassFor(team.Head.Team).Reveal())
	return nil
}

func (s *Server) checkPassRequest(text []byte, team string) error {
	var request depot.PassRequest
	if json.Unmarshal(text, &request) != nil || request.Pin != s.Pin() || request.Team != team {
		return errSignature
	}
	if s.now().Sub(request.SignedAt).Abs() > maxRequestAge {
		return errClocks
	}
	return nil
}

func (s *Server) listOwnTeams(w http.ResponseWriter, r *http.Request) error {
	var signed depot.SignedRequest
	if json.NewDecoder(io.LimitReader(r.Body, maxReservationRequest)).Decode(&signed) != nil {
		return errNotValid
	}

	keys, err := s.knownKeys()
	if err != nil {
		return err
	}

	signer, err := s.verify(keys, wire.NamespacePass, signed)
	if err != nil {
		return err
	}

	if err := s.checkPassRequest(signed.Text, ""); err != nil {
		return err
	}

	teams, err := s.chainedTeams()
	for _, id := range slices.Sorted(maps.Keys(teams)) {
		if teams[id].Head.IsAdmin(signer) {
			fmt.Fprintln(w, id)
		}
	}

	return err
}

// presentKey returns the key of the team that a request's token stands for. The token must be for one of the slots.
func (s *Server) presentKey(r *http.Request, team *chainedTeam, slots ...string) (teamlist.Key, error) {
	token := secret.FromString(cmp.Or(r.URL.Query().Get("token"), strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")))
	for _, slot := range slots {
		terms, valid := depot.CheckToken(s.identity.secret, token, slot)
		key, present := teamlist.FindKey(team.Keys, terms.Signer)
		if valid && present && s.now().Before(terms.Until) && !s.expired(key.Signer) {
			s.unauthenticated.recognize(r)
			return key, s.checkRestored(key.Fingerprint)
		}
	}
	return teamlist.Key{}, errNoPass
}

// passHolder returns the requested team, and the key whose pass the request has.
func (s *Server) passHolder(r *http.Request) (*chainedTeam, teamlist.Key, error) {
	team, err := s.requestedTeam(r)
	if err != nil {
		return nil, teamlist.Key{}, err
	}
	key, err := s.presentKey(r, team, depot.PassSlot(team.Head.Team))
	return team, key, err
}

// ownerOfShelf returns the team that has a shelf, or nil unless the depot is that team's carrier.
func (s *Server) ownerOfShelf(id string) (*chainedTeam, error) {
	teams, err := s.chainedTeams()
	for _, team := range teams {
		if team.shelf == id && team.Head.Carrier == teamlist.CarrierDepot {
			return team, nil
		}
	}
	return nil, err
}

// checkMayRead returns a refusal unless the request may list a shelf, or get the object that it names.
func (s *Server) checkMayRead(r *http.Request) error {
	id := r.PathValue("id")
	if !isDigest(id) {
		return errNotValid
	}

	team, err := s.ownerOfShelf(id)
	if err != nil {
		return err
	}

	path := id + "/" + r.PathValue("name")
	first, hasDirectory := s.shelves.first(packsOf(id), s.now())
	switch {
	case team == nil && !hasDirectory, hasDirectory && s.mayHavePlainURL(path, first):
		return nil
	case team == nil: // the depot's operator has removed the team
		return errNoTeam
	}

	_, err = s.presentKey(r, team, depot.PassSlot(team.Head.Team), depot.ShelfSlot(id), depot.ObjectSlot(path))
	return err
}

// mayHavePlainURL reports whether an order from before the team's upgrade can still name an object, without a token.
func (s *Server) mayHavePlainURL(path string, firstPack label) bool {
	l, _ := s.shelves.first(path, s.now())
	return l.Path == path && strings.Contains(path, "/"+depot.Files+".") && l.At.Before(firstPack.At) && s.now().Sub(firstPack.At) < depot.MaxReservationLifetime
}

// checkSealedUnder refuses an upload that names another list than the depot has (see depot.SealedUnder).
func (s *Server) checkSealedUnder(r *http.Request) error {
	team, err := s.ownerOfShelf(r.PathValue("id"))
	if list := r.URL.Query().Get("list"); team != nil && list != "" && list != string(team.Head.Digest) {
		return errOtherList
	}
	return err
}

// isDigest reports whether a text is 64 hexadecimal digits.
func isDigest(text string) bool {
	return len(text) == 64 && strings.Trim(text, "0123456789abcdef") == ""
}
