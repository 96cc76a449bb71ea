package replica

import (
	"bytes"
	"context"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"golang.org/x/crypto/chacha20poly1305"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/store"
)

// ErrForeign means that this replica's key cannot decrypt a record.
var ErrForeign = errors.New("the database belongs to another plane, or its replicas use a different " + datadir.FileReplicaKey)

// SharedState reads and writes the encrypted records that replicas share. It is safe for concurrent use.
type SharedState struct {
	store store.Replicas
	key   secret.Text
	aead  cipher.AEAD
}

// OpenSharedState loads the replica encryption key from dir and verifies that the other replicas use the same key.
// The first replica to start creates the key.
func OpenSharedState(ctx context.Context, st store.Replicas, dir string) (*SharedState, error) {
	founded, err := st.ListShared(ctx, filesRecordName)
	if err != nil {
		return nil, err
	}

	path, fresh := filepath.Join(dir, datadir.FileReplicaKey), secret.New("fr_").Reveal()
	refuse := func(err error) error {
		return fault.New(fault.Refused, "replica_key", "cannot join the replicas of this database: %w", err).
			WithHint("check that --postgres-dsn-file points to this plane's database; then copy %s from another replica to %s, with mode 0600",
				datadir.FileReplicaKey, path)
	}

	text, err := durable.ReadUserSecretFile(path, 1<<10)
	if errors.Is(err, fs.ErrNotExist) && len(founded) == 0 {
		text = []byte(fresh + "\n")
		err = durable.WriteNewFile(path, text, 0o600)
	}

	if text = bytes.TrimSpace(textfile.Decode(text)); err == nil && len(text) != len(fresh) {
		err = errors.New(path + " does not contain a key")
	}
	if err != nil {
		return nil, refuse(err)
	}

	b := &SharedState{store: st, key: secret.FromString(string(text))}
	if b.aead, err = chacha20poly1305.NewX(b.DeriveKey("records")[:]); err != nil {
		return nil, err
	}

	for _, r := range founded {
		if _, err := b.decrypt(r); err != nil {
			return nil, refuse(err)
		}
	}

	return b, nil
}

// DeriveKey derives a key for the given purpose. All replicas derive the same key.
func (s *SharedState) DeriveKey(purpose string) *[32]byte {
	h := hmac.New(sha256.New, []byte(s.key.Reveal()))
	h.Write([]byte(purpose))
	return (*[32]byte)(h.Sum(nil))
}

func (s *SharedState) decrypt(r store.SharedRecord) ([]byte, error) {
	if n := s.aead.NonceSize(); len(r.Value) >= n {
		if plain, err := s.aead.Open(nil, r.Value[:n], r.Value[n:], []byte(r.Name)); err == nil {
			return plain, nil
		}
	}
	return nil, ErrForeign
}

// read returns a record with its value decrypted. If the record does not exist, the value is nil.
func (s *SharedState) read(ctx context.Context, name string) (store.SharedRecord, error) {
	found, err := s.store.ListShared(ctx, name)
	for _, r := range found {
		if r.Name == name && err == nil {
			r.Value, err = s.decrypt(r)
			return r, err
		}
	}
	return store.SharedRecord{Name: name}, err
}

// write encrypts and stores a record. The name is authenticated too, so records cannot be swapped.
func (s *SharedState) write(ctx context.Context, r store.SharedRecord) error {
	nonce := make([]byte, s.aead.NonceSize())
	rand.Read(nonce)
	r.Value = s.aead.Seal(nonce, nonce, r.Value, []byte(r.Name))
	return s.store.PutShared(ctx, r)
}

// Update changes a record atomically and returns the new value. The callback reports whether it changed the
// value. If another replica writes first, Update runs the callback again.
func Update[T any](ctx context.Context, b *SharedState, name string, change func(*T) bool) (T, error) {
	for {
		var v T
		r, err := b.read(ctx, name)
		if err == nil && r.Value != nil {
			err = json.Unmarshal(r.Value, &v)
		}
		if err != nil || !change(&v) {
			return v, err
		}

		if r.Value, err = json.Marshal(v); err == nil {
			err = b.write(ctx, r)
		}
		if !errors.Is(err, store.ErrChanged) {
			return v, err
		}
	}
}

// ClaimNonce records the use of a nonce, and reports whether this is its first use on any replica.
func (s *SharedState) ClaimNonce(ctx context.Context, use []byte, expires time.Time) (bool, error) {
	const skew = 5 * time.Minute // keep the record after the expiry, because a replica with a slow clock still accepts the nonce
	err := s.write(ctx, store.SharedRecord{Name: "nonce/" + hex.EncodeToString(use), Expires: expires.Add(skew)})
	if errors.Is(err, store.ErrChanged) {
		return false, nil
	}
	return err == nil, err
}
