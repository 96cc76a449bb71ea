package certificate

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"sync"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// renewAt returns when to renew a certificate, as a fraction of its lifetime. The fraction is random, so that
// machines do not all renew at once.
func renewAt() float64 { return 0.45 + 0.1*rand.Float64() }

type slot int

const (
	next slot = iota
	current
	previous
	lasting
	slots
)

var names = [slots]string{NextFile, CurrentFile, PreviousFile, LastingFile}

// Store holds a machine's keys and certificates. It is safe for concurrent use.
type Store struct {
	fs credential.FS
	// machine returns the machine ID that is stored in the credential.
	machine func() string
	io      sync.Mutex // serializes disk access; never held during a network request

	mu       sync.Mutex // guards the in-memory state; never held during disk access
	keyPairs [slots]*KeyPair
	damaged  [slots]string
	blocked  error    // why a file could not be read
	tried    *KeyPair // the key in certificate.next if its test connection has succeeded; otherwise nil
	spoilt   *KeyPair // key that was refused in a handshake and needs a new certificate
	problem  string
}

// Open reads the files. It never fails: a file that cannot be read is ignored.
func Open(d credential.FS, machine func() string) *Store {
	s := &Store{fs: d, machine: machine}
	s.Reload()
	// The previous agentd process may already have authenticated with the key in certificate.next. If so, the
	// plane now accepts no other key, so try that one first.
	s.tried = s.keyPairs[next]
	return s
}

// Reload reads the files again.
func (s *Store) Reload() {
	s.io.Lock()
	defer s.io.Unlock()
	s.reload()
}

func (s *Store) reload() {
	s.mu.Lock()
	had := s.keyPairs
	s.mu.Unlock()

	var keyPairs [slots]*KeyPair
	var damaged [slots]string
	var blocked error
	for i, name := range names {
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
		case had[i].Same(h) && had[i].chain == h.chain:
			keyPairs[i] = had[i] // the file is unchanged, so keep the value in memory and its random renewal time
		default:
			keyPairs[i] = h
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.keyPairs = keyPairs
	s.damaged = damaged
	s.blocked = blocked
}

// mine returns held[i] if it belongs to this machine.
func (s *Store) mine(i slot) *KeyPair {
	h := s.keyPairs[i]
	if h == nil || h.Machine != s.machine() {
		return nil
	}
	return h
}

// Present returns the key to use in TLS handshakes, or nil if there is none. It prefers the staged key
// (certificate.next) once a connection with that key has succeeded. It does not check certificate expiry.
func (s *Store) Present() *KeyPair {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.mine(next); h != nil && h.TLS != nil && s.tried.Same(h) {
		return h
	}
	return s.mine(current)
}

// Next returns the new key that is not in use yet, or nil.
func (s *Store) Next() *KeyPair {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mine(next)
}

// Current returns the key in use, or nil if the machine uses a bearer token.
func (s *Store) Current() *KeyPair {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mine(current)
}

// Earlier returns the keys that the machine used before the current one, newest first. A plane restored from a
// backup may know only one of these.
func (s *Store) Earlier() (keys []*KeyPair) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range []slot{previous, lasting} {
		if h := s.mine(i); h != nil && !h.Same(s.mine(current)) && (len(keys) == 0 || !h.Same(keys[0])) {
			keys = append(keys, h)
		}
	}
	return keys
}

// Usable reports whether h has a usable certificate. `now` is the current time on the plane's clock.
func (s *Store) Usable(h *KeyPair, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return h.TLS != nil && h != s.spoilt && now.Before(h.Expires)
}

// early is how far in the future a certificate's IssuedAt may be. It allows for clock skew between the plane
// and the machine.
const early = time.Hour

// Due reports whether h needs a new certificate: about half of the lifetime has passed, the issue time is in
// the future, or the plane's URL has changed. `now` is the time on the plane's clock.
func (s *Store) Due(h *KeyPair, now time.Time, plane string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	lifetime := h.Expires.Sub(h.IssuedAt)
	unusable := h.TLS == nil || h == s.spoilt || h.Plane != plane
	notYetValid := now.Before(h.IssuedAt.Add(-early))
	renewAt := h.IssuedAt.Add(time.Duration(float64(lifetime) * h.at))
	return unusable || notYetValid || !now.Before(renewAt)
}

// Tried records that a test connection with the staged key h has succeeded.
func (s *Store) Tried(h *KeyPair) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tried = h
}

// Refused records that a connection using h failed. If h is the staged key, check-ins stop using it until a test
// connection succeeds. If `handshake` is true, the server refused h during the TLS handshake, so h needs a new
// certificate.
func (s *Store) Refused(h *KeyPair, handshake bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.keyPairs[next].Same(h) {
		s.tried = nil
	}
	if handshake {
		s.spoilt = h
	}
}

// Stage returns the key in certificate.next, creating it if necessary (step 1 in doc.go). `answers` is the
// timestamp of the plane's rotation request; it is stored only with a newly created key.
func (s *Store) Stage(answers time.Time) (*KeyPair, error) {
	s.io.Lock()
	defer s.io.Unlock()

	unlock, err := s.begin()
	if err != nil {
		return nil, err
	}
	defer unlock()

	if h := s.Next(); h != nil {
		return h, s.wrote(nil)
	}

	key, err := newKey()
	if err != nil {
		return nil, err
	}

	h := &KeyPair{Machine: s.machine(), Answers: answers, key: key}
	return h, s.wrote(s.put(next, h))
}

// Certified writes the plane's certificate for h to the disk (step 3 in doc.go), and returns h with
// the certificate. `plane` is the URL of the plane that issued it.
func (s *Store) Certified(h *KeyPair, a wire.CertificateAnswer, plane string) (*KeyPair, error) {
	n, err := h.with(a, plane)
	if err != nil {
		return nil, err
	}

	s.io.Lock()
	defer s.io.Unlock()

	unlock, err := s.begin()
	if err != nil {
		return nil, err
	}
	defer unlock()

	for i := range slots {
		s.mu.Lock()
		is := s.keyPairs[i].Same(h)
		s.mu.Unlock()

		if is && i >= previous {
			// The plane was restored from a backup and knows only an earlier key. Stage that key in certificate.next.
			if err := s.put(next, n); err != nil {
				return nil, s.wrote(err)
			}
			return n, s.wrote(nil)
		}

		if is {
			return n, s.wrote(s.put(i, n))
		}
	}

	return nil, errors.New("the new certificate's private key is missing")
}

// Promote makes the staged key the current one (step 5 in doc.go).
func (s *Store) Promote() error {
	s.io.Lock()
	defer s.io.Unlock()

	unlock, err := s.begin()
	if err != nil {
		return err
	}
	defer unlock()

	s.mu.Lock()
	h, old := s.keyPairs[next], s.keyPairs[current]
	s.mu.Unlock()

	if h == nil {
		return s.wrote(nil)
	}

	if old != nil {
		if err := s.fs.Rename(CurrentFile, PreviousFile); err != nil {
			return s.wrote(err)
		}
		s.set(func() { s.keyPairs[previous], s.keyPairs[current] = old, nil })
	}

	if err := s.fs.Rename(NextFile, CurrentFile); err != nil {
		return s.wrote(err)
	}

	s.set(func() { s.keyPairs[current], s.keyPairs[next], s.tried = h, nil, nil })
	return s.wrote(s.fs.SyncDir())
}

// KeepLasting copies the current key to certificate.lasting, unless that file has this key already.
// Call it once the plane has been accepting the machine's credential for a day.
func (s *Store) KeepLasting() error {
	s.mu.Lock()
	h := s.mine(current)
	done := h == nil || h.Same(s.keyPairs[lasting])
	s.mu.Unlock()

	if done {
		return nil
	}

	s.io.Lock()
	defer s.io.Unlock()

	unlock, err := s.begin()
	if err != nil {
		return err
	}
	defer unlock()
	return s.wrote(s.put(lasting, h))
}

// Retire renames the current key's file to certificate.previous. Call it once the plane has accepted the bearer
// token.
func (s *Store) Retire() error { return s.putAway(current) }

// Abandon stops using the staged key, for example after the plane has refused to certify it. It renames
// certificate.next to certificate.previous. If certificate.previous already exists, Abandon deletes the staged
// key instead, because the older key may be the only one that the plane knows.
func (s *Store) Abandon() error { return s.putAway(next) }

func (s *Store) putAway(i slot) error {
	s.io.Lock()
	defer s.io.Unlock()
	unlock, err := s.begin()
	if err != nil {
		return err
	}
	defer unlock()
	return s.wrote(s.retire(i))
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
		s.set(func() { s.keyPairs[next], s.tried = nil, nil })
		return s.fs.SyncDir()
	}

	if err := s.fs.Rename(names[i], PreviousFile); err != nil {
		return err
	}

	s.set(func() { s.keyPairs[previous], s.keyPairs[i] = h, nil })
	return s.fs.SyncDir()
}

func (s *Store) set(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// begin locks the files and rereads them, because another process may have changed them. It renames damaged
// files so that they are not overwritten.
func (s *Store) begin() (unlock func(), err error) {
	if unlock, err = s.fs.Lock(); err != nil {
		return nil, s.wrote(err)
	}

	s.reload()
	s.mu.Lock()
	damaged, blocked := s.damaged, s.blocked
	s.mu.Unlock()

	for i, why := range damaged {
		if why != "" && blocked == nil {
			blocked = s.fs.Rename(names[i], names[i]+".damaged")
		}
	}

	if blocked != nil {
		unlock()
		return nil, s.wrote(blocked)
	}

	return unlock, nil
}

func (s *Store) put(i slot, h *KeyPair) error {
	b, err := encode(h)
	if err != nil {
		return err
	}
	if err := credential.Replace(s.fs, names[i], b); err != nil {
		return fmt.Errorf("cannot write %s: %w", names[i], err)
	}
	s.set(func() { s.keyPairs[i], s.damaged[i] = h, "" })
	return nil
}

// wrote saves the result of a write so that Status can report it. It returns err unchanged.
func (s *Store) wrote(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.problem = ""
	if err != nil {
		s.problem = err.Error()
	}
	return err
}

// Status describes the machine's kind of credential and its certificate.
type Status struct {
	Kind    string     // wire.KindBearer or wire.KindMTLS
	Expires *time.Time // when the certificate in use expires
	Problem string     // why the last write failed
	Damaged []string
}

// Status returns the current status without reading a file.
func (s *Store) Status() Status {
	h := s.Present()
	s.mu.Lock()
	defer s.mu.Unlock()

	st := Status{Kind: wire.KindBearer, Problem: s.problem}
	if h != nil {
		st.Kind = wire.KindMTLS
		if h.TLS != nil {
			st.Expires = &h.Expires
		}
	}

	for _, d := range s.damaged {
		if d != "" {
			st.Damaged = append(st.Damaged, d)
		}
	}

	return st
}
