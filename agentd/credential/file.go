package credential

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/filelock"
)

// maxFile is the largest file that is read, in bytes.
const maxFile = 1 << 20

// FS is the directory that holds the credential files. The process may crash after any FS call, so callers must
// order their calls such that a usable credential is always on disk.
type FS interface {
	Read(name string) ([]byte, error)
	Write(name string, data []byte) error // creates a new file with mode 0600
	Sync(name string) error
	Rename(from, to string) error
	Link(from, to string) error
	Remove(name string) error
	SyncDir() error
	// Lock keeps other processes from changing the files until unlock() is called.
	Lock() (unlock func(), err error)
}

// Dir implements FS for a directory on disk.
type Dir string

func (d Dir) path(name string) string { return filepath.Join(string(d), name) }

func (d Dir) Read(name string) ([]byte, error) { return durable.ReadPrivate(d.path(name), maxFile) }

func (d Dir) Write(name string, data []byte) error {
	os.Remove(d.path(name))
	f, err := os.OpenFile(d.path(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}

func (d Dir) Sync(name string) error {
	f, err := os.Open(d.path(name))
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func (d Dir) Rename(from, to string) error { return os.Rename(d.path(from), d.path(to)) }
func (d Dir) Link(from, to string) error   { return os.Link(d.path(from), d.path(to)) }
func (d Dir) SyncDir() error               { return durable.SyncDir(string(d)) }

func (d Dir) Remove(name string) error {
	err := os.Remove(d.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

const lockTimeout = 5 * time.Second

func (d Dir) Lock() (func(), error) {
	f, err := os.OpenFile(d.path("credential.lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}

	err = filelock.WaitLock(context.Background(), f, lockTimeout, 10*time.Millisecond)
	if err == nil {
		return func() { f.Close() }, nil
	}

	f.Close()
	if errors.Is(err, filelock.ErrHeld) {
		return nil, errors.New("cannot lock the credential files: another process holds the lock")
	}

	return nil, fmt.Errorf("cannot lock the credential files: %w", err)
}

// Credential is one generation of a machine's secret.
type Credential struct {
	MachineID  string
	Generation int64
	Secret     secret.Text
	// RotationRequestedAt is the timestamp of the rotation request for which this secret was created, or zero if there was
	// no request. It is stored in the same file as the secret, so the two cannot get out of step (R16).
	RotationRequestedAt time.Time
}

func (c *Credential) equal(o *Credential) bool {
	if c == nil || o == nil {
		return false
	}
	return c.MachineID == o.MachineID && c.Generation == o.Generation && c.Secret.Digest() == o.Secret.Digest()
}

// credentialFile is the JSON form of a Credential. The digest detects a file that is valid JSON but was
// altered.
type credentialFile struct {
	Schema       string `json:"schema"`
	MachineID    string `json:"machine"`
	Generation   int64  `json:"generation"`
	Secret       string `json:"secret"`
	SecretDigest string `json:"digest"`
	// see Credential.RotationRequestedAt
	AnswersRotationAt time.Time `json:"answers,omitzero"`
}

const fileSchema = "fleet.machine-secret/v1"

func encode(c *Credential) []byte {
	b, err := json.Marshal(credentialFile{fileSchema, c.MachineID, c.Generation, c.Secret.Reveal(), c.Secret.Digest().Hex(), c.RotationRequestedAt})
	if err != nil {
		panic(err) // json.Marshal cannot fail for strings, numbers and times
	}
	return append(b, '\n')
}

var errDamaged = errors.New("the file is damaged")

// decode reads a credential file. Its errors never quote the content, which includes the secret.
func decode(b []byte) (*Credential, error) {
	var f credentialFile
	if len(bytes.TrimSpace(b)) == 0 {
		return nil, errors.New("the file is empty")
	}
	if json.Unmarshal(b, &f) != nil {
		return nil, errDamaged
	}

	c := &Credential{MachineID: f.MachineID, Generation: f.Generation, Secret: secret.FromString(f.Secret), RotationRequestedAt: f.AnswersRotationAt}
	validHeader := f.Schema == fileSchema && wire.IsMachineID(f.MachineID) && f.Generation >= 1
	if !validHeader || c.Secret.Empty() || c.Secret.Digest().Hex() != f.SecretDigest {
		return nil, errDamaged
	}

	return c, nil
}

// IsCredentialFile reports whether a file with this content holds a credential.
func IsCredentialFile(content []byte) bool {
	_, err := decode(content)
	return err == nil
}

// ReplaceAndVerify atomically replaces a file. It writes and syncs a temporary file, renames it, syncs the directory and
// reads the result back.
func ReplaceAndVerify(d FS, name string, data []byte) error {
	tmp := name + ".tmp"
	if err := d.Write(tmp, data); err != nil {
		d.Remove(tmp)
		return err
	}

	if err := d.Sync(tmp); err != nil {
		return err
	}
	if back, err := d.Read(tmp); err != nil || !bytes.Equal(back, data) {
		return errors.Join(errors.New("the file on disk differs from what was written"), err)
	}
	if err := d.Rename(tmp, name); err != nil {
		return err
	}

	if err := d.SyncDir(); err != nil {
		return err
	}
	if back, err := d.Read(name); err != nil || !bytes.Equal(back, data) {
		return errors.Join(errors.New("the file on disk differs from what was written"), err)
	}

	return nil
}
