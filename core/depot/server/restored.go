package server

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"path/filepath"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/restoremark"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// checkRestoreAccess refuses a key that a restored depot does not serve.
func (s *Server) checkRestoreAccess(fingerprint string) error {
	return restoreRefusal(s.restoreMark.CheckKeyAdmitted(fingerprint))
}

// checkSignerRestoreAccess is checkRestoreAccess for the key that has signed a request, which need not be in the depot's list.
func (s *Server) checkSignerRestoreAccess(namespace string, signed depot.SignedRequest) error {
	keys, err := s.restoringKeys()
	if err != nil {
		return err
	}
	signer, _ := s.verifySignature(keys, namespace, signed) // it is empty for every other key
	return s.checkRestoreAccess(signer)
}

func restoreRefusal(err error) error {
	switch {
	case errors.Is(err, restoremark.ErrRestored):
		return refusal{depot.StatusRestored, err.Error()}
	case errors.Is(err, restoremark.ErrWrongSecret):
		return refusal{http.StatusForbidden, err.Error()}
	}
	return err
}

// restoringKeys returns the keys that bring a restored depot up to date. Its list can be older than they are.
func (s *Server) restoringKeys() ([]wire.Signer, error) {
	state, err := s.restoreMark.Read()
	if state == nil {
		return nil, err
	}
	var lines []byte
	for _, key := range state.AdmittedKeys {
		lines = append(lines, key.AuthorizedKeysLine...)
	}
	keys, _, err := signerfile.Parse(lines)
	return keys, err
}

func bearerToken(r *http.Request) secret.Text {
	return secret.FromString(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
}

func (s *Server) admitRestoringKey(w http.ResponseWriter, r *http.Request) error {
	key, err := keyInBody(r)
	if err != nil {
		return err
	}

	state, err := s.restoreMark.AdmitKey(bearerToken(r), key)
	if err != nil {
		return restoreRefusal(err)
	}

	var answer depot.RestoreState
	if state != nil {
		answer = depot.RestoreState{IsRestoredAndClosed: true, SavedListsAndKeys: state.SavedListsAndKeys}
	}

	return json.NewEncoder(w).Encode(answer)
}

func keyInBody(r *http.Request) (ssh.PublicKey, error) {
	body, err := io.ReadAll(io.LimitReader(r.Body, maxKeyLine))
	if err != nil {
		return nil, errNotValid
	}
	key, _, _, _, err := ssh.ParseAuthorizedKey(body)
	if err != nil {
		return nil, errNotValid
	}
	return key, nil
}

func (s *Server) finishRestore(_ http.ResponseWriter, r *http.Request) error {
	if state, err := s.restoreMark.VerifySecret(bearerToken(r)); state == nil {
		return restoreRefusal(err)
	}
	s.log.Info("the restored depot is up to date")
	return clearRestoreMark(filepath.Dir(s.teamListsDir), s.restoreMark)
}

func clearRestoreMark(dir string, mark *restoremark.Mark) error {
	if err := durable.Remove(filepath.Join(dir, unpackedMarker)); err != nil {
		return err
	}
	return mark.Remove()
}
