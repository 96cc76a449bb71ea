package credential

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// maxDocument is the largest credential document that an install reads, in bytes.
const maxDocument = 256 << 10

// ReadDocument reads and checks a fleet.credential/v1 document. Its errors never quote the input,
// which includes the secret.
func ReadDocument(r io.Reader) (*wire.Credential, error) {
	b, err := io.ReadAll(io.LimitReader(r, maxDocument+1))
	if err != nil {
		return nil, fmt.Errorf("cannot read credential: %w", err)
	}
	if len(b) > maxDocument {
		return nil, fault.Usagef("the credential document is longer than %d bytes", maxDocument)
	}

	var doc wire.Credential
	if json.Unmarshal(b, &doc) != nil {
		return nil, fault.Usagef("the credential document is truncated or is not JSON")
	}

	if err := checkDocument(&doc); err != nil {
		return nil, fault.Usagef("cannot use the credential document: %s", err)
	}

	return &doc, nil
}

func checkDocument(doc *wire.Credential) error {
	s := secret.FromString(doc.Secret).Reveal()
	switch {
	case doc.Schema != wire.SchemaCredential:
		return fmt.Errorf("its schema is not %s", wire.SchemaCredential)
	case !wire.IsMachineID(doc.MachineID):
		return errors.New("it contains no valid machine ID")
	case doc.Generation < 1:
		return errors.New("its generation is not positive")
	case len(s) < 32 || len(s) > 256 || !isHeaderSafe(s):
		return errors.New("its secret is malformed")
	case doc.GateToken != nil && doc.GateToken.Check() != nil:
		return errors.New("its gate token is malformed")
	}

	return checkPlane(doc.Plane)
}

// isHeaderSafe reports whether s is safe to send as a single word in an HTTP header.
func isHeaderSafe(s string) bool {
	for i := 0; i < len(s); i++ {
		if s[i] <= ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

func checkPlane(p wire.PlaneEndpoint) error {
	u, err := url.Parse(p.URL)
	isHTTPS := err == nil && u.Scheme == "https" && u.Host != ""
	if !isHTTPS || hasExtraParts(u) {
		return errors.New("the plane's URL is not https://HOST[:PORT]")
	}
	if p.URLVersion < 0 || p.TrustVersion < 0 {
		return errors.New("the URL version and the trust roots version must not be negative")
	}
	if p.RootsPEM != "system" && !x509.NewCertPool().AppendCertsFromPEM([]byte(p.RootsPEM)) {
		return errors.New("the plane's roots contain no certificate")
	}

	return nil
}

func hasExtraParts(u *url.URL) bool {
	return u.User != nil || u.RawQuery != "" || u.Fragment != ""
}

// Results of Install.
const (
	Installed = "installed"
	Unchanged = "same"     // this credential was already installed; the machine may have rotated it since
	Replaced  = "replaced" // this credential replaced an old one, such as that of a deleted machine
)

// Install stores the credential that an installer provides. Repeating an install changes nothing. Unless
// `force` is set, Install refuses to replace a working credential in two cases: the existing credential is for
// another plane, or it is for the same machine and at least as new.
//
// Install first renames the old credential, then writes the plane's URL and the gate token, and writes the new
// credential last. Even after a crash in between, the machine therefore never sends a credential to the wrong
// plane.
func (s *Store) Install(doc *wire.Credential, force bool) (outcome string, err error) {
	if err := checkDocument(doc); err != nil {
		return "", err
	}
	s.ioMu.Lock()
	defer s.ioMu.Unlock()
	unlock, err := s.fs.Lock()
	if err != nil {
		return "", err
	}
	defer unlock()
	s.reload()
	s.mu.Lock()
	loaded, damaged, plane, record, revoked := s.credentialBySlot, s.damageBySlot, s.plane, s.acceptance, s.revocation != nil
	s.mu.Unlock()
	if err := s.CheckReadable(); err != nil && !force {
		return "", err
	}

	c := &Credential{MachineID: doc.MachineID, Generation: doc.Generation, Secret: secret.FromString(doc.Secret)}
	old := newestCredential(loaded)
	proven := record != nil && !revoked

	changesPlane := plane != nil && plane.URL != doc.Plane.URL
	outcome = Installed
	if old != nil {
		outcome = Replaced
		switch {
		case old.MachineID == c.MachineID && containsCredential(loaded, c):
			outcome = Unchanged
		case force:
		case old.MachineID == c.MachineID && proven && old.Generation >= c.Generation:
			return "", fault.New(fault.Refused, "credential_lives",
				"this machine already has a working credential, generation %d", old.Generation).
				WithHint("no action is needed; to install the given credential anyway, use --replace")
		case old.MachineID != c.MachineID && proven && changesPlane:
			return "", fault.New(fault.Refused, "credential_lives",
				"this machine is already admitted as %s at another plane, %s", old.MachineID, plane.URL).
				WithHint("delete the machine at that plane first, or use --replace")
		}
	}
	defer s.reload()

	if outcome == Replaced {
		if err := s.archiveReplaced(loaded, damaged); err != nil {
			return "", s.recordWriteResult(fmt.Errorf("cannot rename the old credential: %w", err))
		}
	}

	if err := s.writePlaneAndGate(doc); err != nil {
		return "", s.recordWriteResult(fmt.Errorf("cannot write the plane's URL and the gate token: %w", err))
	}

	if outcome != Unchanged {
		if damaged[current] != "" {
			if err := s.fs.Rename(CurrentFile, CurrentFile+".damaged"); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return "", s.recordWriteResult(err)
			}
		}
		if err := ReplaceAndVerify(s.fs, CurrentFile, encode(c)); err != nil {
			return "", s.recordWriteResult(fmt.Errorf("cannot write the credential: %w", err))
		}
	}

	if revoked {
		if err := errors.Join(s.fs.Remove(revokedFile), s.fs.SyncDir()); err != nil {
			return "", s.recordWriteResult(err)
		}
	}

	s.recordWriteResult(nil)
	return outcome, nil
}

// CheckReadable returns an error if the disk may hold a credential that could not be read.
func (s *Store) CheckReadable() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.readOrSyncErr == nil {
		return nil
	}
	return fault.New(fault.Refused, "credential_unreadable", "cannot read this machine's credential: %s", s.readOrSyncErr).
		WithHint("make the file readable, or use --replace to install the new credential anyway")
}

func newestCredential(loaded [numSlots]*Credential) *Credential {
	var best *Credential
	for _, c := range loaded {
		if c != nil && (best == nil || c.Generation > best.Generation) {
			best = c
		}
	}
	return best
}

func containsCredential(loaded [numSlots]*Credential, c *Credential) bool {
	for _, o := range loaded {
		if o.equal(c) {
			return true
		}
	}
	return false
}

// archiveReplaced renames the old credential to credential.replaced, and removes its other generations and the saved
// acceptance.
func (s *Store) archiveReplaced(loaded [numSlots]*Credential, damaged [numSlots]string) error {
	if loaded[current] != nil {
		if err := s.fs.Rename(CurrentFile, ReplacedFile); err != nil {
			return err
		}
	}

	for _, i := range []slot{next, previous, lasting} {
		var err error
		switch {
		case damaged[i] != "":
			err = s.setAsideIfDamaged(i, damaged)
		case loaded[i] == nil:
		case loaded[current] == nil && i == next: // there is no current credential, so save credential.next instead
			err = s.fs.Rename(fileNames[i], ReplacedFile)
		default:
			err = s.fs.Remove(fileNames[i])
		}
		if err != nil {
			return err
		}
	}

	if err := s.fs.Remove(acceptanceFile); err != nil {
		return err
	}

	return s.fs.SyncDir()
}

func (s *Store) writePlaneAndGate(doc *wire.Credential) error {
	// An install cancels any pending change to the plane's URL or trust roots.
	if err := s.fs.Remove(nextPlaneFile); err != nil {
		return err
	}

	b, err := encodePlane(PlaneConfig(doc.Plane))
	if err != nil {
		return err
	}

	if err := ReplaceAndVerify(s.fs, PlaneFile, b); err != nil {
		return err
	}
	if err := s.fs.Remove(PreviousPlaneFile); err != nil {
		return err
	}
	if doc.GateToken == nil {
		return errors.Join(s.fs.Remove(gateNextFile), s.fs.Remove(GateFile))
	}

	if err := ReplaceAndVerify(s.fs, GateFile, []byte(doc.GateToken.FileContent())); err != nil {
		return err
	}

	// An install cancels any pending gate token rotation.
	return s.fs.Remove(gateNextFile)
}
