package datadir

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/keystore"
)

// fileStagedIntermediate is the temporary file that holds a new intermediate certificate until its key is in place.
const fileStagedIntermediate = fileIntermediate + ".new"

// OpenRootKey opens the root CA's private key. If name is empty, it uses the default key file in dir.
func OpenRootKey(ctx context.Context, dir, name string) (crypto.Signer, error) {
	if name == "" {
		name = filepath.Join(dir, fileRootKey)
	}
	k, err := keystore.Open(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("cannot open the root key: %w", err)
	}
	return k, nil
}

// PendingIntermediate is a new intermediate CA that has not been installed yet.
type PendingIntermediate struct {
	Certificate    *x509.Certificate
	Key            crypto.Signer
	keyFileContent []byte
}

// NewIntermediate creates an intermediate certificate in memory, signed by the root. If uri is empty, it generates a
// key. Otherwise uri names a key in a hardware token. If that key is missing and "create" is true, the key is created
// in the token.
func NewIntermediate(ctx context.Context, root *x509.Certificate, rootKey crypto.Signer, uri string, create bool, now time.Time) (*PendingIntermediate, error) {
	pub, ok := rootKey.Public().(*ecdsa.PublicKey)
	if !ok || !pub.Equal(root.PublicKey) {
		return nil, errors.New("the private key does not match the root certificate")
	}

	r := &PendingIntermediate{}
	if uri == "" {
		key, err := ca.NewKey()
		if err != nil {
			return nil, err
		}
		if r.keyFileContent, err = ca.EncodeKey(key); err != nil {
			return nil, err
		}
		r.Key = key
	} else {
		open := keystore.Open
		if create {
			open = keystore.OpenOrCreateTokenKey
		}
		key, err := open(ctx, uri)
		if err != nil {
			return nil, err
		}
		r.Key, r.keyFileContent = key, []byte(uri+"\n")
	}

	var err error
	r.Certificate, err = ca.NewIntermediate(root, rootKey, r.Key, now)
	return r, err
}

// Install installs the intermediate in the data directory. It writes the certificate under a temporary name, then
// writes the key, and then renames the certificate. If a crash prevents the rename, installStagedIntermediate() completes it the
// next time the authority is read.
func (i *PendingIntermediate) Install(dir string) error {
	if err := durable.WriteFile(filepath.Join(dir, fileStagedIntermediate), ca.EncodeCert(i.Certificate), 0o644); err != nil {
		return err
	}
	if err := durable.WriteFile(filepath.Join(dir, fileIntermediateKey), i.keyFileContent, 0o600); err != nil {
		return err
	}
	return durable.Rename(filepath.Join(dir, fileStagedIntermediate), filepath.Join(dir, fileIntermediate))
}

// NextRootKey returns the key of the next root if it is in the data directory, and otherwise nil.
func NextRootKey(ctx context.Context, dir string, next *x509.Certificate) crypto.Signer {
	key, err := keystore.Open(ctx, filepath.Join(dir, FileNextRootKey))
	if err != nil || !keyMatchesCert(key, next) {
		return nil
	}
	return key
}

// CrossSignWithNextRoot has the next root certify the new intermediate too, so that its rotation can continue. Call it
// before Install, and only if the old intermediate no longer works.
func (i *PendingIntermediate) CrossSignWithNextRoot(dir string, next *x509.Certificate, key crypto.Signer, now time.Time) error {
	cross, err := ca.CrossSign(i.Certificate, next, key, now)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dir, fileNextIntermediate), ca.EncodeCert(cross), 0o644)
}

// installStagedIntermediate completes an interrupted renewal of the intermediate CA by installing the staged certificate. It
// returns nil if no certificate is staged, or if the staged one does not match the given key and root.
func installStagedIntermediate(dir string, root *x509.Certificate, key crypto.Signer) (*x509.Certificate, error) {
	b, err := os.ReadFile(filepath.Join(dir, fileStagedIntermediate))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	c, err := ca.DecodeCert(b)
	if err != nil || c.CheckSignatureFrom(root) != nil || !keyMatchesCert(key, c) {
		return nil, nil
	}

	return c, durable.Rename(filepath.Join(dir, fileStagedIntermediate), filepath.Join(dir, fileIntermediate))
}

func keyMatchesCert(key crypto.Signer, c *x509.Certificate) bool {
	pub, ok := key.Public().(*ecdsa.PublicKey)
	return ok && pub.Equal(c.PublicKey)
}
