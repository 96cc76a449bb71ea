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

// maxFormerRoots limits the former roots that still verify the plane. Each adds a certificate to every handshake.
const maxFormerRoots = 16

// formerRootCrossCerts returns the certificates that former roots have issued for an intermediate, newest first.
func formerRootCrossCerts(dir string) ([]*x509.Certificate, error) {
	return readCertBundle(filepath.Join(dir, fileFormerIntermediate))
}

// saveFormerRootCrossCert adds the intermediate's certificate from a root that the plane gives up, so that a machine which has only
// that root can still return. It drops the certificates of earlier intermediates, which verify nothing.
func saveFormerRootCrossCert(dir string, issued *x509.Certificate) error {
	earlier, err := formerRootCrossCerts(dir)
	if err != nil {
		return err
	}
	text := ca.EncodeCert(issued) // an older planed reads only the first certificate
	for _, c := range earlier {
		if !c.Equal(issued) && slices.Equal(c.RawSubjectPublicKeyInfo, issued.RawSubjectPublicKeyInfo) {
			text = append(text, ca.EncodeCert(c)...)
		}
	}
	return durable.WriteFile(filepath.Join(dir, fileFormerIntermediate), text, 0o644)
}

// PresentedCertSource says which certificates a plane has presented when it last ran.
type PresentedCertSource string

const (
	PresentedUnknown PresentedCertSource = ""     // the plane is new, or an older planed ran it
	PresentedOwn     PresentedCertSource = "own"  // that of its own CA
	PresentedFile    PresentedCertSource = "file" // that of --tls-cert, and no machine is known to have seen another one
	PresentedBoth    PresentedCertSource = "both" // that of --tls-cert, after machines had seen that of its own CA
)

const filePresented = "presented"

// LastPresentedCertSource returns what RecordPresentedCertSource has written.
func LastPresentedCertSource(dir string) (PresentedCertSource, error) {
	b, err := os.ReadFile(filepath.Join(dir, filePresented))
	if errors.Is(err, fs.ErrNotExist) {
		return PresentedUnknown, nil
	}
	return PresentedCertSource(strings.TrimSpace(string(b))), err
}

// RecordPresentedCertSource records which certificates the plane presents.
func RecordPresentedCertSource(dir string, p PresentedCertSource) error {
	return durable.WriteFile(filepath.Join(dir, filePresented), []byte(p+"\n"), 0o644)
}
