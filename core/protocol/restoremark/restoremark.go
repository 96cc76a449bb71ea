// Package restoremark keeps a plane or a depot closed to users between a restore and the administrator's command that
// brings it up to date.
//
// The invariant: no right in a backup opens a marked server, because its holder may have been removed since. Only a secret
// does, which the restore has made on the server's host. The plane and the depot each have their own mark and secret. A mark
// that cannot be read keeps the server closed.
//
// The package must know neither of the two servers.
package restoremark

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// FileName is the name of the mark in a data directory.
const FileName = "restored.json"

// maxKeys limits the keys that have presented the secret. A further key displaces the oldest.
const maxKeys = 16

var (
	// ErrRestored means that the server is not up to date, and does not serve this key.
	ErrRestored = errors.New("the server was restored from a backup and is not up to date yet")
	// ErrWrongSecret means that a secret is not the one of the latest restore.
	ErrWrongSecret = errors.New("this is not the invitation created by the latest restore")
)

// State is the content of the mark.
type State struct {
	SecretDigest string        `json:"digest"` // of the secret, in hexadecimal digits
	BackupAt     time.Time     `json:"backup_at,omitzero"`
	RestoredAt   time.Time     `json:"restored_at,omitzero"`
	AdmittedKeys []AdmittedKey `json:"keys,omitempty"`
	// SavedListsAndKeys has the digests of the teams' lists in a depot's backup, and the fingerprints of their keys.
	SavedListsAndKeys []string `json:"saved,omitempty"`
}

// AdmittedKey is an SSH key that has come with the secret.
type AdmittedKey struct {
	Fingerprint        string `json:"fingerprint"`
	AuthorizedKeysLine string `json:"line"` // as in authorized_keys
}

// Mark is the mark of one data directory, which need not be set. It is safe for concurrent use. A nil Mark is never set.
type Mark struct {
	path string
	mu   sync.Mutex
}

// ForDataDir reads nothing yet.
func ForDataDir(dir string) *Mark { return &Mark{path: filepath.Join(dir, FileName)} }

// Read returns nil if the mark is not set.
func (m *Mark) Read() (*State, error) {
	if m == nil {
		return nil, nil
	}

	text, err := os.ReadFile(m.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	state := new(State)
	if err == nil {
		err = json.Unmarshal(text, state)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", m.path, err)
	}

	return state, nil
}

// Set replaces the mark. The server must be stopped.
func (m *Mark) Set(state State) error {
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}
	return durable.WriteFile(m.path, text, 0o600)
}

// CheckKeyAdmitted returns ErrRestored if the mark is set, and the key with this fingerprint has not come with the secret.
func (m *Mark) CheckKeyAdmitted(fingerprint string) error {
	state, err := m.Read()
	if state != nil && !state.hasKey(fingerprint) {
		return ErrRestored
	}
	return err
}

func (s *State) hasKey(fingerprint string) bool {
	return slices.ContainsFunc(s.AdmittedKeys, func(k AdmittedKey) bool { return k.Fingerprint == fingerprint })
}

// VerifySecret is like Read, but returns ErrWrongSecret if the mark has another secret.
func (m *Mark) VerifySecret(presented secret.Text) (*State, error) {
	state, err := m.Read()
	if state == nil {
		return nil, err
	}
	digest, err := secret.ParseDigest(state.SecretDigest)
	if err != nil || presented.Empty() || secret.Match(presented.Digest(), digest) != 0 {
		return nil, ErrWrongSecret
	}
	return state, nil
}

// AdmitKey is like VerifySecret, and lets a key in.
func (m *Mark) AdmitKey(presented secret.Text, key ssh.PublicKey) (*State, error) {
	if m == nil {
		return nil, nil
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	state, err := m.VerifySecret(presented)
	fingerprint := ssh.FingerprintSHA256(key)
	if state == nil || state.hasKey(fingerprint) {
		return state, err
	}

	state.AdmittedKeys = append(state.AdmittedKeys, AdmittedKey{fingerprint, string(ssh.MarshalAuthorizedKey(key))})
	state.AdmittedKeys = state.AdmittedKeys[max(0, len(state.AdmittedKeys)-maxKeys):]
	return state, m.Set(*state)
}

// Remove lets the server serve everybody again. It can be repeated.
func (m *Mark) Remove() error {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return durable.Remove(m.path)
}
