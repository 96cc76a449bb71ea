package backup

import (
	"archive/tar"
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"strings"

	"filippo.io/age"
	"github.com/klauspost/compress/gzip"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/recoverykey"
	"fleet.example/fleet/core/system/tarfiles"
)

// digester computes what the signature covers.
type digester struct{ hash.Hash }

// hashingReader returns the content of the next file. The caller must read all of it.
func (d digester) hashingReader(name string, size int64, content io.Reader) io.Reader {
	fmt.Fprintf(d, "%d %s %d\n", len(name), name, size)
	return io.TeeReader(content, d)
}

func (d digester) hexDigest() string { return hex.EncodeToString(d.Sum(nil)) }

// Writer writes a backup. It keeps no plain text anywhere.
type Writer struct {
	encrypted  io.WriteCloser
	compressed *gzip.Writer
	archive    *tar.Writer
	digest     digester
}

// NewWriter begins a backup for a recoverykey.Key.Recipient.
func NewWriter(w io.Writer, recipient string) (*Writer, error) {
	//lint:ignore SA1019 released programs accept only X25519 keys
	to, err := age.ParseX25519Recipient(recipient)
	if err != nil {
		return nil, err
	}
	encrypted, err := age.Encrypt(w, to)
	if err != nil {
		return nil, err
	}
	compressed := gzip.NewWriter(encrypted)
	return &Writer{encrypted, compressed, tar.NewWriter(compressed), digester{sha256.New()}}, nil
}

// Add writes one file.
func (w *Writer) Add(name string, content []byte) error {
	return w.add(name, int64(len(content)), bytes.NewReader(content))
}

func (w *Writer) add(name string, size int64, content io.Reader) error {
	return tarfiles.Add(w.archive, name, size, w.digest.hashingReader(name, size, content))
}

// AddTarUnderDir writes the files of a tar archive below a directory, which they cannot leave.
func (w *Writer) AddTarUnderDir(dir string, part io.Reader) error {
	return tarfiles.Walk(part, func(name string, size int64, content io.Reader) error { return w.add(dir+"/"+name, size, content) })
}

// SignAndClose ends the backup. sign() returns the result of SignDigest.
func (w *Writer) SignAndClose(sign func(digest string) ([]byte, error)) error {
	text, err := sign(w.digest.hexDigest())
	if err != nil {
		return err
	}
	if _, err := verifySignature(text, w.digest.hexDigest()); err != nil {
		return err
	}
	return errors.Join(w.Add(signatureFile, text), w.archive.Close(), w.compressed.Close(), w.encrypted.Close())
}

// Archive is a verified backup. Its file must stay open.
type Archive struct {
	plaintext io.ReaderAt
	size      int64
}

// DecryptAndVerify verifies a backup against the key's pin.
func DecryptAndVerify(file io.ReaderAt, size int64, key recoverykey.Key) (*Archive, error) {
	identity, err := age.ParseX25519Identity(key.Private.Reveal())
	if err != nil {
		return nil, recoverykey.ErrInvalid
	}
	if !IsServerBackup(file) {
		return nil, fault.New(fault.Refused, "backup_unusable", "it is not a server backup").
			WithHint("if planed backup wrote this file without --server, see: planed help restore")
	}

	a := new(Archive)
	a.plaintext, a.size, err = age.DecryptReaderAt(file, size, identity)
	if errors.As(err, new(*age.NoIdentityMatchError)) {
		return nil, fault.New(fault.Refused, "other_recovery_key", "it was encrypted for a different recovery key").
			WithHint("use --recovery-key to specify the key that the server had when the backup was made")
	}

	var pin string
	if err == nil {
		pin, err = a.verify()
	}
	if err != nil {
		return nil, fault.New(fault.Refused, "backup_altered", "it is truncated, damaged or forged: %w", err).WithHint("copy it again, or use another backup")
	}
	if pin != key.PlaneCAPin { // the message lacks the file's own pin, which a person would only copy
		return nil, fault.New(fault.Refused, "other_root", "it was not signed by the plane with the pin %s", key.PlaneCAPin).
			WithHint("if the plane's root certificate has been replaced since, pass the new root's pin with --ca-pin")
	}

	return a, nil
}

// IsServerBackup reports whether a file begins as a server's backup does.
func IsServerBackup(file io.ReaderAt) bool { return beginsWith(file, "age-encryption.org/") }

func beginsWith(file io.ReaderAt, magic string) bool {
	start := make([]byte, len(magic))
	_, err := file.ReadAt(start, 0)
	return err == nil && string(start) == magic
}

func (a *Archive) verify() (pin string, err error) {
	digest := digester{sha256.New()}
	var signed []byte
	err = a.Walk(func(name string, size int64, content io.Reader) (err error) {
		switch {
		case signed != nil:
			err = errors.New("it contains an unexpected file after the signature")
		case name == signatureFile && size <= maxSignature:
			signed, err = io.ReadAll(content)
		default:
			_, err = io.Copy(io.Discard, digest.hashingReader(name, size, content))
		}
		return err
	})
	if err != nil {
		return "", err
	}

	return verifySignature(signed, digest.hexDigest())
}

// Walk visits all files.
func (a *Archive) Walk(visit tarfiles.VisitFunc) error {
	const gzipMagic = "\x1f\x8b" // RFC 1952; a tar archive begins with a file's name
	plain := io.NewSectionReader(a.plaintext, 0, a.size)
	if !beginsWith(plain, gzipMagic) {
		return tarfiles.Walk(plain, visit)
	}
	archive, err := gzip.NewReader(bufio.NewReaderSize(plain, 64<<10))
	if err != nil {
		return err
	}
	return tarfiles.Walk(archive, visit)
}

// ReadFile returns one file of at most "limit" bytes.
func (a *Archive) ReadFile(wanted string, limit int64) (text []byte, err error) {
	errFound := errors.New("found")
	err = a.Walk(func(name string, size int64, content io.Reader) (err error) {
		if name != wanted || size > limit {
			return nil
		}
		if text, err = io.ReadAll(content); err != nil {
			return err
		}
		return errFound
	})

	switch err {
	case errFound:
		return text, nil
	case nil:
		return nil, fmt.Errorf("the backup has no usable %s", wanted)
	}

	return nil, err
}

// WriteDirAsTar writes the tar archive that Writer.AddTarUnderDir has got.
func (a *Archive) WriteDirAsTar(w io.Writer, dir string) error {
	part := tar.NewWriter(w)
	err := a.Walk(func(name string, size int64, content io.Reader) error {
		if within, found := strings.CutPrefix(name, dir+"/"); found {
			return tarfiles.Add(part, within, size, content)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return part.Close()
}
