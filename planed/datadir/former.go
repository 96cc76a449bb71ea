package datadir

import (
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/ca"
)

// maxFormer limits the former roots that still verify the plane. Each adds a certificate to every handshake.
const maxFormer = 16

// formerCerts returns the certificates that former roots have issued for an intermediate, newest first.
func formerCerts(dir string) ([]*x509.Certificate, error) {
	return moreRoots(filepath.Join(dir, formerIntermediate))
}

// keepFormer adds the intermediate's certificate from a root that the plane gives up, so that a machine which has only
// that root can still return. It drops the certificates of earlier intermediates, which verify nothing.
func keepFormer(dir string, issued *x509.Certificate) error {
	earlier, err := formerCerts(dir)
	if err != nil {
		return err
	}
	text := ca.EncodeCert(issued) // an older planed reads only the first certificate
	for _, c := range earlier {
		if !c.Equal(issued) && slices.Equal(c.RawSubjectPublicKeyInfo, issued.RawSubjectPublicKeyInfo) {
			text = append(text, ca.EncodeCert(c)...)
		}
	}
	return durable.WriteFile(filepath.Join(dir, formerIntermediate), text, 0o644)
}

// Presented says which certificates a plane has presented when it last ran.
type Presented string

const (
	PresentedUnknown Presented = ""     // the plane is new, or an older planed ran it
	PresentedOwn     Presented = "own"  // that of its own CA
	PresentedFile    Presented = "file" // that of --tls-cert, and no machine is known to have seen another one
	PresentedBoth    Presented = "both" // that of --tls-cert, after machines had seen that of its own CA
)

const filePresented = "presented"

// LastPresented returns what RecordPresented has written.
func LastPresented(dir string) (Presented, error) {
	b, err := os.ReadFile(filepath.Join(dir, filePresented))
	if errors.Is(err, fs.ErrNotExist) {
		return PresentedUnknown, nil
	}
	return Presented(strings.TrimSpace(string(b))), err
}

// RecordPresented records which certificates the plane presents.
func RecordPresented(dir string, p Presented) error {
	return durable.WriteFile(filepath.Join(dir, filePresented), []byte(p+"\n"), 0o644)
}
