package certificate

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// randomRenewFraction returns when to renew a certificate, as a fraction of its lifetime. The fraction is random, so that
// machines do not all renew at once.
func randomRenewFraction() float64 { return 0.45 + 0.1*rand.Float64() }

type slot int

const (
	next slot = iota
	current
	previous
	lasting
	numSlots
)

var fileNames = [numSlots]string{NextFile, CurrentFile, PreviousFile, LastingFile}

// Store holds a machine's keys and certificates. It is safe for concurrent use.
type Store struct {
	fs credential.FS
	// machineID returns the machine ID that is stored in the credential.
	machineID func() string
	ioMu      sync.Mutex // serializes disk access; never held during a network request

	mu                  sync.Mutex // guards the in-memory state; never held during disk access
	keyPairs            [numSlots]*KeyPair
	damageBySlot        [numSlots]string
	readErr             error    // why a file could not be read
	testedNextKey       *KeyPair // the key in certificate.next if its test connection has succeeded; otherwise nil
	handshakeRefusedKey *KeyPair // key that was refused in a handshake and needs a new certificate
	writeProblem        string
}

// Open reads the files. It never fails: a file that cannot be read is ignored.
func Open(d credential.FS, machine func() string) *Store {
	s := &Store{fs: d, machineID: machine}
	s.Reload()
	// The previous agentd process may already have authenticated with the key in certificate.next. If so, the
	// plane now accepts no other key, so try that one first.
	s.testedNextKey = s.keyPairs[next]
	return s
}

// Reload reads the files again.
func (s *Store) Reload() {
	s.ioMu.Lock()
	defer s.ioMu.Unlock()
	s.reload()
}

func (s *Store) reload() {
	s.mu.Lock()
	had := s.keyPairs
	s.mu.Unlock()

	var keyPairs [numSlots]*KeyPair
	var damaged [numSlots]string
	var blocked error
	for i, name := range fileNames {
		b, err := s.fs.Read(name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case err != nil:
			// The key in memory stays valid if its file cannot be read.
			keyPairs[i], blocked = had[i], fmt.Errorf("cannot read %s: %w", name, err)
			continue
		}

		h, err := decode(b)
		switch {
		case err != nil:
			damaged[i] = name + ": " + err.Error()
		case had[i].HasSameKey(h) && had[i].chainPEM == h.chainPEM:
			keyPairs[i] = had[i] // the file is unchanged, so keep the value in memory and its random renewal time
		default:
			keyPairs[i] = h
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.keyPairs = keyPairs
	s.damageBySlot = damaged
	s.readErr = blocked
}

// keyPairIfOwn returns keyPairs[i] if it belongs to this machine.
func (s *Store) keyPairIfOwn(i slot) *KeyPair {
	h := s.keyPairs[i]
	if h == nil || h.MachineID != s.machineID() {
		return nil
	}
	return h
}

// KeyToPresent returns the key to use in TLS handshakes, or nil if there is none. It prefers the staged key
// (certificate.next) once a connection with that key has succeeded. It does not check certificate expiry.
func (s *Store) KeyToPresent() *KeyPair {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.keyPairIfOwn(next); h != nil && h.TLSCert != nil && s.testedNextKey.HasSameKey(h) {
		return h
	}
	return s.keyPairIfOwn(current)
}

// StagedKey returns the new key that is not in use yet, or nil.
func (s *Store) StagedKey() *KeyPair {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.keyPairIfOwn(next)
}

// CurrentKey returns the key in use, or nil if the machine uses a bearer token.
func (s *Store) CurrentKey() *KeyPair {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.keyPairIfOwn(current)
}

// EarlierKeys returns the keys that the machine used before the current one, newest first. A plane restored from a
// backup may know only one of these.
func (s *Store) EarlierKeys() (keys []*KeyPair) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range []slot{previous, lasting} {
		h := s.keyPairIfOwn(i)
		if h == nil || h.HasSameKey(s.keyPairIfOwn(current)) {
			continue
		}
		if !slices.ContainsFunc(keys, h.HasSameKey) {
			keys = append(keys, h)
		}
	}
	return keys
}

// HasUsableCertificate reports whether h has a usable certificate. `now` is the current time on the plane's clock.
func (s *Store) HasUsableCertificate(h *KeyPair, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return h.TLSCert != nil && h != s.handshakeRefusedKey && now.Before(h.Expires)
}

// maxClockSkew is how far in the future a certificate's IssuedAt may be. It allows for clock skew between the plane
// and the machine.
const maxClockSkew = time.Hour

// NeedsRenewal reports whether h needs a new certificate: about half of the lifetime has passed, the issue time is in
// the future, or the plane's URL has changed. `now` is the time on the plane's clock.
func (s *Store) NeedsRenewal(h *KeyPair, now time.Time, plane string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	lifetime := h.Expires.Sub(h.IssuedAt)
	unusable := h.TLSCert == nil || h == s.handshakeRefusedKey || h.IssuingPlaneURL != plane
	notYetValid := now.Before(h.IssuedAt.Add(-maxClockSkew))
	renewAt := h.IssuedAt.Add(time.Duration(float64(lifetime) * h.renewFraction))
	return unusable || notYetValid || !now.Before(renewAt)
}

// MarkStagedKeyWorking records that a test connection with the staged key h has succeeded.
func (s *Store) MarkStagedKeyWorking(h *KeyPair) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.testedNextKey = h
}

// MarkConnectionFailed records that a connection using h failed. If h is the staged key, check-ins stop using it until a test
// connection succeeds. If `handshake` is true, the server refused h during the TLS handshake, so h needs a new
// certificate.
func (s *Store) MarkConnectionFailed(h *KeyPair, handshake bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.keyPairs[next].HasSameKey(h) {
		s.testedNextKey = nil
	}
	if handshake {
		s.handshakeRefusedKey = h
	}
}

// EnsureStagedKey returns the key in certificate.next, creating it if necessary (step 1 in doc.go). `answers` is the
// timestamp of the plane's rotation request; it is stored only with a newly created key.
func (s *Store) EnsureStagedKey(answers time.Time) (*KeyPair, error) {
	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	unlock, err := s.lockAndReload()
	if err != nil {
		return nil, err
	}
	defer unlock()

	if h := s.StagedKey(); h != nil {
		return h, s.recordWriteResult(nil)
	}

	key, err := newKey()
	if err != nil {
		return nil, err
	}

	h := &KeyPair{MachineID: s.machineID(), RotationRequestedAt: answers, key: key}
	return h, s.recordWriteResult(s.writeSlot(next, h))
}

// SaveCertificate writes the plane's certificate for h to the disk (step 3 in doc.go), and returns h with
// the certificate. `plane` is the URL of the plane that issued it.
func (s *Store) SaveCertificate(h *KeyPair, a wire.CertificateAnswer, plane string) (*KeyPair, error) {
	n, err := h.withCertificate(a, plane)
	if err != nil {
		return nil, err
	}

	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	unlock, err := s.lockAndReload()
	if err != nil {
		return nil, err
	}
	defer unlock()

	for i := range numSlots {
		s.mu.Lock()
		is := s.keyPairs[i].HasSameKey(h)
		s.mu.Unlock()

		if is && i >= previous {
			// The plane was restored from a backup and knows only an earlier key. Stage that key in certificate.next.
			if err := s.writeSlot(next, n); err != nil {
				return nil, s.recordWriteResult(err)
			}
			return n, s.recordWriteResult(nil)
		}

		if is {
			return n, s.recordWriteResult(s.writeSlot(i, n))
		}
	}

	return nil, errors.New("the new certificate's private key is missing")
}

// PromoteNext makes the staged key the current one (step 5 in doc.go).
func (s *Store) PromoteNext() error {
	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	unlock, err := s.lockAndReload()
	if err != nil {
		return err
	}
	defer unlock()

	s.mu.Lock()
	h, old := s.keyPairs[next], s.keyPairs[current]
	s.mu.Unlock()

	if h == nil {
		return s.recordWriteResult(nil)
	}

	if old != nil {
		if err := s.fs.Rename(CurrentFile, PreviousFile); err != nil {
			return s.recordWriteResult(err)
		}
		s.withLock(func() { s.keyPairs[previous], s.keyPairs[current] = old, nil })
	}

	if err := s.fs.Rename(NextFile, CurrentFile); err != nil {
		return s.recordWriteResult(err)
	}

	s.withLock(func() { s.keyPairs[current], s.keyPairs[next], s.testedNextKey = h, nil, nil })
	return s.recordWriteResult(s.fs.SyncDir())
}

// CopyCurrentToLasting copies the current key to certificate.lasting, unless that file has this key already.
// Call it once the plane has been accepting the machine's credential for a day.
func (s *Store) CopyCurrentToLasting() error {
	s.mu.Lock()
	h := s.keyPairIfOwn(current)
	done := h == nil || h.HasSameKey(s.keyPairs[lasting])
	s.mu.Unlock()

	if done {
		return nil
	}

	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	unlock, err := s.lockAndReload()
	if err != nil {
		return err
	}
	defer unlock()
	return s.recordWriteResult(s.writeSlot(lasting, h))
}

// RetireCurrent renames the current key's file to certificate.previous. Call it once the plane has accepted the bearer
// token.
func (s *Store) RetireCurrent() error { return s.lockAndRetire(current) }

// RetireStagedKey stops using the staged key, for example after the plane has refused to certify it. It renames
// certificate.next to certificate.previous. If certificate.previous already exists, RetireStagedKey deletes the staged
// key instead, because the older key may be the only one that the plane knows.
func (s *Store) RetireStagedKey() error { return s.lockAndRetire(next) }

func (s *Store) lockAndRetire(i slot) error {
	s.ioMu.Lock()
	defer s.ioMu.Unlock()
	unlock, err := s.lockAndReload()
	if err != nil {
		return err
	}
	defer unlock()
	return s.recordWriteResult(s.retire(i))
}

func (s *Store) retire(i slot) error {
	s.mu.Lock()
	h, old := s.keyPairs[i], s.keyPairs[previous]
	s.mu.Unlock()

	if h == nil {
		return nil
	}

	if i == next && old != nil {
		if err := s.fs.Remove(NextFile); err != nil {
			return err
		}
		s.withLock(func() { s.keyPairs[next], s.testedNextKey = nil, nil })
		return s.fs.SyncDir()
	}

	if err := s.fs.Rename(fileNames[i], PreviousFile); err != nil {
		return err
	}

	s.withLock(func() { s.keyPairs[previous], s.keyPairs[i] = h, nil })
	return s.fs.SyncDir()
}

func (s *Store) withLock(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// lockAndReload locks the files and rereads them, because another process may have changed them. It renames damaged
// files so that they are not overwritten.
func (s *Store) lockAndReload() (unlock func(), err error) {
	if unlock, err = s.fs.Lock(); err != nil {
		return nil, s.recordWriteResult(err)
	}

	s.reload()
	s.mu.Lock()
	damaged, blocked := s.damageBySlot, s.readErr
	s.mu.Unlock()

	for i, why := range damaged {
		if why != "" && blocked == nil {
			blocked = s.fs.Rename(fileNames[i], fileNames[i]+".damaged")
		}
	}

	if blocked != nil {
		unlock()
		return nil, s.recordWriteResult(blocked)
	}

	return unlock, nil
}

func (s *Store) writeSlot(i slot, h *KeyPair) error {
	b, err := encode(h)
	if err != nil {
		return err
	}
	if err := credential.ReplaceAndVerify(s.fs, fileNames[i], b); err != nil {
		return fmt.Errorf("cannot write %s: %w", fileNames[i], err)
	}
	s.withLock(func() { s.keyPairs[i], s.damageBySlot[i] = h, "" })
	return nil
}

// recordWriteResult saves the result of a write so that Status can report it. It returns err unchanged.
func (s *Store) recordWriteResult(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writeProblem = ""
	if err != nil {
		s.writeProblem = err.Error()
	}
	return err
}

// Status describes the machine's kind of credential and its certificate.
type Status struct {
	CredentialKind string     // wire.KindBearer or wire.KindMTLS
	Expires        *time.Time // when the certificate in use expires
	WriteProblem   string     // why the last write failed
	DamagedFiles   []string
}

// Status returns the current status without reading a file.
func (s *Store) Status() Status {
	h := s.KeyToPresent()
	s.mu.Lock()
	defer s.mu.Unlock()

	st := Status{CredentialKind: wire.KindBearer, WriteProblem: s.writeProblem}
	if h != nil {
		st.CredentialKind = wire.KindMTLS
		if h.TLSCert != nil {
			st.Expires = &h.Expires
		}
	}

	for _, d := range s.damageBySlot {
		if d != "" {
			st.DamagedFiles = append(st.DamagedFiles, d)
		}
	}

	return st
}
