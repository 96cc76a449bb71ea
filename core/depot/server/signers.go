package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

const (
	teamsDir = "teams" // has the latest list of each team, under the team's ID
	maxTeams = 16
)

// teamLists returns the lists that teams have sent.
func (s *Server) teamLists() ([]signerfile.TeamList, error) {
	entries, err := os.ReadDir(s.teams)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var lists []signerfile.TeamList
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue // it is being written
		}
		file := filepath.Join(s.teams, e.Name())
		text, err := artifact.ReadFile(file, signerfile.MaxSize)
		if err != nil {
			return nil, err
		}
		list, err := signerfile.ParseTeam(text)
		if err != nil {
			return nil, fmt.Errorf("cannot read %s: %w", file, err)
		}
		lists = append(lists, list)
	}
	return lists, nil
}

// knownKeys returns the keys in the file of signers and in the teams' lists, without those that a team has removed and
// those whose time has run out.
func (s *Server) knownKeys() ([]wire.Signer, error) {
	text, err := artifact.ReadFile(s.signers, signerfile.MaxSize)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read the signers: %w", err)
	}
	keys, _, err := signerfile.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("cannot read the signers: %s: %w", s.signers, err)
	}
	lists, err := s.teamLists()
	var former []string
	for _, list := range lists {
		keys = append(keys, list.Keys...)
		former = append(former, list.Former...)
	}
	ended := func(key wire.Signer) bool { return key.Expired(s.now()) || slices.Contains(former, key.Fingerprint) }
	return slices.DeleteFunc(keys, ended), err
}

// verify returns the fingerprint of the key that has signed a request.
func verify(keys []wire.Signer, namespace string, signed depot.SignedRequest) (string, error) {
	public, err := signerfile.PublicKeys(keys)
	if err != nil {
		return "", err
	}
	signer, err := artifact.Signers(public).VerifyIn(namespace, signed.Text, []byte(signed.Signature))
	switch {
	case errors.Is(err, artifact.ErrUntrusted):
		return "", refusal{http.StatusForbidden, "your SSH key is not in its file of signers, nor in a team's list"}
	case err != nil:
		return "", errSignature
	}
	return signer, nil
}

var errSignature = refusal{http.StatusBadRequest, "the signature is not valid for this depot"}

// putTeam stores a team's list, as a machine does: only for a key with all rights, and never an older one.
func (s *Server) putTeam(_ http.ResponseWriter, r *http.Request) error {
	var signed depot.SignedRequest
	if json.NewDecoder(io.LimitReader(r.Body, 2*signerfile.MaxSize)).Decode(&signed) != nil {
		return refusal{http.StatusBadRequest, "the request is not valid"}
	}
	s.changingTeams.Lock()
	defer s.changingTeams.Unlock()
	keys, err := s.knownKeys()
	if err != nil {
		return err
	}
	signer, err := verify(signerfile.OfKind(keys, wire.SignerFull), wire.NamespaceDepotTeam, signed)
	if err != nil {
		return err
	}
	var request depot.TeamRequest
	if json.Unmarshal(signed.Text, &request) != nil || request.Pin != s.Pin() {
		return errSignature
	}
	list, err := signerfile.ParseTeam([]byte(request.List))
	if err != nil || strings.HasPrefix(list.Team, ".") {
		return refusal{http.StatusBadRequest, "the list is not valid"}
	}
	lists, err := s.teamLists()
	if err != nil {
		return err
	}
	switch i := slices.IndexFunc(lists, func(l signerfile.TeamList) bool { return l.Team == list.Team }); {
	case i < 0 && len(lists) >= maxTeams:
		return refusal{http.StatusInsufficientStorage, "it has too many teams"}
	case i >= 0 && list.CheckFollows(lists[i].Record()) != nil:
		return refusal{http.StatusConflict, signerfile.ErrOlderList.Error()}
	}
	if err := os.MkdirAll(s.teams, 0o700); err != nil {
		return err
	}
	if err := durable.WriteFile(filepath.Join(s.teams, list.Team), []byte(request.List), 0o600); err != nil {
		return err
	}
	s.log.Info("stored a team's list", "team", list.Team, "number", list.Number, "signer", signer)
	return durable.SyncDir(filepath.Dir(s.teams))
}

// getFormer answers with the keys that a team has removed, one fingerprint on each line.
func (s *Server) getFormer(w http.ResponseWriter, r *http.Request) error {
	lists, err := s.teamLists()
	for _, list := range lists {
		if list.Team == r.PathValue("id") {
			io.WriteString(w, strings.Join(list.Former, "\n"))
		}
	}
	return err
}
