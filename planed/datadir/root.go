package datadir

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/ca"
)

// These files exist during a root CA rotation. CreateNextRoot writes the next root certificate and a cross-signed copy
// of the intermediate. SwitchToNextRoot commits the switch by atomically updating the pin in plane.json, and then
// renames both files to their final names. If a crash interrupts the renames, the next call repeats them. In
// the meantime, LoadAuthority uses the pin to pick the right files.
const (
	fileNextRoot           = "root.next.pem"
	fileNextIntermediate   = "intermediate.next.pem"
	fileFormerIntermediate = "intermediate.former.pem" // the intermediate's certificates from former roots, newest first

	// FileNextRootKey is the default place for the next root's key.
	FileNextRootKey = "root.next.key"
)

func readCert(dir, name string) (*x509.Certificate, error) {
	b, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return nil, fmt.Errorf("cannot read the certificate: %w", err)
	}
	c, err := ca.DecodeCert(b)
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %s", filepath.Join(dir, name), err)
	}
	return c, nil
}

// readCertIfExists is like readCert, but returns nil if the file does not exist.
func readCertIfExists(dir, name string) (*x509.Certificate, error) {
	c, err := readCert(dir, name)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return c, err
}

// NextRoot returns the root that is ready to replace the one in use, or nil.
func NextRoot(dir string) (*x509.Certificate, error) { return readCertIfExists(dir, fileNextRoot) }

// readRotationCerts reads the certificates of a root rotation, if any: the next root, and the copies of the intermediate
// that are cross-signed by the next root or by former ones.
func readRotationCerts(dir string) (next *x509.Certificate, cross []*x509.Certificate, err error) {
	if next, err = NextRoot(dir); err != nil {
		return nil, nil, err
	}

	issued, err := readCertIfExists(dir, fileNextIntermediate)
	if err != nil {
		return nil, nil, err
	}

	former, err := formerRootCrossCerts(dir)
	if err != nil {
		return nil, nil, err
	}
	if issued != nil {
		cross = append(cross, issued)
	}

	return next, append(cross, former...), nil
}

// CreateNextRoot creates the next root CA, without replacing the current one. It writes the key to keyFile with mode
// 0600, and never overwrites an existing file.
func CreateNextRoot(dir, keyFile string, now time.Time) (*x509.Certificate, error) {
	p, err := LoadPlaneConfigWithHint(dir)
	if err != nil {
		return nil, err
	}

	if next, err := NextRoot(dir); err != nil {
		return nil, err
	} else if next != nil {
		return nil, fault.New(fault.Refused, wire.CodeConflict, "a new root already exists: %s", ca.Pin(next)).
			WithHint("distribute it to the machines with fleet rotate ca --to %s", ca.Pin(next))
	}

	a, err := LoadAuthority(dir, p)
	if err != nil {
		return nil, err
	}
	if len(a.CrossSignedIntermediates) >= maxFormerRoots {
		return nil, fault.New(fault.Refused, wire.CodeConflict, "too many previous root certificates are still valid (limit %d)", maxFormerRoots).
			WithHint("run planed ca renew to invalidate them; it lists any machines that would be cut off")
	}

	key, err := ca.NewKey()
	if err != nil {
		return nil, err
	}

	b, err := ca.EncodeKey(key)
	if err != nil {
		return nil, err
	}

	root, err := ca.NewRoot(key, now)
	if err != nil {
		return nil, err
	}

	cross, err := ca.CrossSign(a.Intermediate, root, key, now)
	if err != nil {
		return nil, err
	}

	if err := durable.WriteNewFile(keyFile, b, 0o600); errors.Is(err, fs.ErrExist) {
		return nil, fault.New(fault.Refused, wire.CodeConflict, "%s already exists; a root key is never overwritten", keyFile)
	} else if err != nil {
		return nil, fmt.Errorf("cannot write the root key: %w", err)
	}

	// Write the root last, so that it never exists without the cross-signed intermediate.
	if err := durable.WriteFile(filepath.Join(dir, fileNextIntermediate), ca.EncodeCert(cross), 0o644); err != nil {
		return nil, err
	}

	return root, durable.WriteFile(filepath.Join(dir, fileNextRoot), ca.EncodeCert(root), 0o644)
}

// SwitchToNextRoot switches the plane to the next root.
func SwitchToNextRoot(dir string) error {
	next, err := NextRoot(dir)
	if err != nil || next == nil {
		return err
	}
	if _, err := UpdatePlaneConfig(dir, func(p *PlaneConfig) { p.CAPin = ca.Pin(next) }); err != nil {
		return err
	}
	return finishRootSwitch(dir, next)
}

// finishRootSwitch moves the next root's files to their final names. plane.json must already pin that root.
func finishRootSwitch(dir string, root *x509.Certificate) error {
	at := func(name string) string { return filepath.Join(dir, name) }
	inter, err := readCertIfExists(dir, fileIntermediate)
	if err != nil {
		return err
	}

	if inter != nil && inter.CheckSignatureFrom(root) != nil {
		if err := saveFormerRootCrossCert(dir, inter); err != nil {
			return err
		}
		if err := durable.Rename(at(fileNextIntermediate), at(fileIntermediate)); err != nil {
			return err
		}
	}

	return durable.Rename(at(fileNextRoot), at(FileRootCert))
}

// DropNextRoot removes the next root, unless it is already in use. It does not
// remove the key of that root. The root keeps verifying the plane, because a machine may have moved to it.
func DropNextRoot(dir string) error {
	p, err := LoadPlaneConfig(dir)
	if err != nil {
		return err
	}

	if next, err := NextRoot(dir); err != nil {
		return err
	} else if next != nil && ca.Pin(next) == p.CAPin {
		return finishRootSwitch(dir, next)
	}

	issued, err := readCertIfExists(dir, fileNextIntermediate)
	if err == nil && issued != nil {
		err = saveFormerRootCrossCert(dir, issued)
	}
	if err != nil {
		return err
	}

	return errors.Join(durable.Remove(filepath.Join(dir, fileNextRoot)), durable.Remove(filepath.Join(dir, fileNextIntermediate)))
}
