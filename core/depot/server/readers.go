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

// verifiedTeam is the stored list of a team with a chain. It does not change.
type verifiedTeam struct {
	*teamlist.Membership
	shelfID string // its depot.ShelfID
}

// teamCache spares each request that reads the verification of the lists. It is safe for concurrent use.
type teamCache struct {
	mu       sync.Mutex
	byTeamID map[string]cachedTeam
}

type cachedTeam struct {
	fileInfo os.FileInfo
	team     *verifiedTeam // nil without a chain
}

// verifiedTeams returns the teams by ID. It looks at each file, because the depot's operator can remove one.
func (s *Server) verifiedTeams() (map[string]*verifiedTeam, error) {
	s.teamCache.mu.Lock()
	defer s.teamCache.mu.Unlock()

	entries, err := os.ReadDir(s.teamListsDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	current := map[string]cachedTeam{}
	teams := map[string]*verifiedTeam{}
	for _, e := range entries {
		if !teamlist.IsTeamID(e.Name()) {
			continue
		}
		cached, err := s.teamCache.byTeamID[e.Name()].reloadIfChanged(filepath.Join(s.teamListsDir, e.Name()))
		if err != nil {
			return nil, err
		}
		current[e.Name()] = cached
		if cached.team != nil {
			teams[e.Name()] = cached.team
		}
	}

	s.teamCache.byTeamID = current
	return teams, nil
}

func (c cachedTeam) reloadIfChanged(path string) (cachedTeam, error) {
	file, err := os.Stat(path)
	if err != nil || c.wasReadFrom(file) {
		return c, err
	}
	text, err := artifact.ReadFileLimited(path, signerfile.MaxTeamText)
	c = cachedTeam{fileInfo: file}
	if inForce, _ := teamlist.LoadMembership(text); inForce != nil { // a damaged chain counts as none
		c.team = &verifiedTeam{inForce, depot.ShelfID(string(inForce.CurrentList.FirstListDigest()))}
	}
	return c, err
}

var (
	errNoTeam = refusal{depot.StatusNoTeam, "it does not have the team's member list yet; the next command that a member runs uploads it"}
	// An older fleet prints this text.
	errNoPass = refusal{http.StatusUnauthorized, "only the team's current keys can read this; if you have one, update fleet"}
)

// requestedTeam returns the team whose ID is in the path.
func (s *Server) requestedTeam(r *http.Request) (*verifiedTeam, error) {
	teams, err := s.verifiedTeams()
	team := teams[r.PathValue("team")]
	if team == nil && err == nil {
		err = errNoTeam
	}
	return team, err
}

func (s *Server) issuePass(w http.ResponseWriter, r *http.Request) error {
	team, err := s.requestedTeam(r)
	if err != nil {
		return err
	}

	var signed depot.SignedRequest
	if json.NewDecoder(io.LimitReader(r.Body, maxReservationRequest)).Decode(&signed) != nil {
		return errNotValid
	}

	if err := s.checkSignerRestoreAccess(wire.NamespacePass, signed); err != nil {
		return err
	}

	signer, err := s.verifySignature(slices.DeleteFunc(team.Signers(), s.isKeyExpired), wire.NamespacePass, signed)
	if err != nil {
		return refusal{http.StatusForbidden, "your SSH key has expired or is not in the depot's copy of the team's member list"}
	}

	if err := s.checkPassRequest(signed.SignedText, team.CurrentList.TeamID); err != nil {
		return err
	}

	reservation := depot.NewSignedReservation(s.identity.reservationSecret,
		depot.ReservationTerms{ExpiresAt: s.now().Add(depot.PassLifetime), SignerFingerprint: signer})
	io.WriteString(w, reservation.PassToken(team.CurrentList.TeamID).Reveal())
	return nil
}

func (s *Server) checkPassRequest(text []byte, team string) error {
	var request depot.PassRequest
	if json.Unmarshal(text, &request) != nil || request.DepotPin != s.Pin() || request.Team != team {
		return errSignature
	}
	if s.now().Sub(request.SignedAt).Abs() > maxRequestAge {
		return errClockSkew
	}
	return nil
}

func (s *Server) listAdminTeams(w http.ResponseWriter, r *http.Request) error {
	var signed depot.SignedRequest
	if json.NewDecoder(io.LimitReader(r.Body, maxReservationRequest)).Decode(&signed) != nil {
		return errNotValid
	}

	keys, err := s.authorizedKeys()
	if err != nil {
		return err
	}

	signer, err := s.verifySignature(keys, wire.NamespacePass, signed)
	if err != nil {
		return err
	}

	if err := s.checkPassRequest(signed.SignedText, ""); err != nil {
		return err
	}

	teams, err := s.verifiedTeams()
	for _, id := range slices.Sorted(maps.Keys(teams)) {
		if teams[id].CurrentList.IsAdmin(signer) {
			fmt.Fprintln(w, id)
		}
	}

	return err
}

// keyForToken returns the key of the team that a request's token stands for. The token must be for one of the slots.
func (s *Server) keyForToken(r *http.Request, team *verifiedTeam, slots ...string) (teamlist.Key, error) {
	token := secret.FromString(cmp.Or(r.URL.Query().Get("token"), strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")))
	for _, slot := range slots {
		terms, valid := depot.CheckToken(s.identity.reservationSecret, token, slot)
		key, present := teamlist.FindKey(team.Keys, terms.SignerFingerprint)
		if valid && present && s.now().Before(terms.ExpiresAt) && !s.isKeyExpired(key.Signer) {
			s.unauthenticatedConns.markAuthenticated(r)
			return key, s.checkRestoreAccess(key.Fingerprint)
		}
	}
	return teamlist.Key{}, errNoPass
}

// authenticatePass returns the requested team, and the key whose pass the request has.
func (s *Server) authenticatePass(r *http.Request) (*verifiedTeam, teamlist.Key, error) {
	team, err := s.requestedTeam(r)
	if err != nil {
		return nil, teamlist.Key{}, err
	}
	key, err := s.keyForToken(r, team, depot.PassTokenScope(team.CurrentList.TeamID))
	return team, key, err
}

// carriedTeamOfShelf returns the team that has a shelf, or nil unless the depot is that team's carrier.
func (s *Server) carriedTeamOfShelf(id string) (*verifiedTeam, error) {
	teams, err := s.verifiedTeams()
	for _, team := range teams {
		if team.shelfID == id && team.CurrentList.DirectoryCarrier == teamlist.CarrierDepot {
			return team, nil
		}
	}
	return nil, err
}

// authorizeShelfRead returns a refusal unless the request may list a shelf, or get the object that it names.
func (s *Server) authorizeShelfRead(r *http.Request) error {
	id := r.PathValue("id")
	if !isDigest(id) {
		return errNotValid
	}

	team, err := s.carriedTeamOfShelf(id)
	if err != nil {
		return err
	}

	path := id + "/" + r.PathValue("name")
	first, hasDirectory := s.shelves.firstWithPrefix(packsPrefix(id), s.now())
	switch {
	case team == nil && !hasDirectory, hasDirectory && s.allowsPreUpgradeRead(path, first):
		return nil
	case team == nil: // the depot's operator has removed the team
		return errNoTeam
	}

	_, err = s.keyForToken(r, team, depot.PassTokenScope(team.CurrentList.TeamID), depot.ShelfTokenScope(id), depot.ShelfObjectTokenScope(path))
	return err
}

// allowsPreUpgradeRead reports whether an order from before the team's upgrade can still name an object, without a token.
func (s *Server) allowsPreUpgradeRead(path string, firstPack objectMeta) bool {
	l, _ := s.shelves.firstWithPrefix(path, s.now())
	return l.Path == path && strings.Contains(path, "/"+depot.StreamFiles+".") && l.StoredAt.Before(firstPack.StoredAt) &&
		s.now().Sub(firstPack.StoredAt) < depot.MaxReservationLifetime
}

// checkListDigest refuses an upload that names another list than the depot has (see depot.WithListDigest).
func (s *Server) checkListDigest(r *http.Request) error {
	team, err := s.carriedTeamOfShelf(r.PathValue("id"))
	if list := r.URL.Query().Get("list"); team != nil && list != "" && list != string(team.CurrentList.Digest) {
		return errListMismatch
	}
	return err
}

// isDigest reports whether a text is 64 hexadecimal digits.
func isDigest(text string) bool {
	return len(text) == 64 && strings.Trim(text, "0123456789abcdef") == ""
}

func (c cachedTeam) wasReadFrom(file os.FileInfo) bool {
	return os.SameFile(file, c.fileInfo) && file.ModTime().Equal(c.fileInfo.ModTime()) && file.Size() == c.fileInfo.Size()
}
