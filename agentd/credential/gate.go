package credential

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"fleet.example/fleet/core/protocol/wire"
)

// All machines share the gate token, and the plane tells them which version to use. A new version is written to
// gate.next, synced and read back before it is presented. Once the plane has accepted that version, the file is
// renamed to `gate`. The disk therefore always holds the version that was accepted last. If the disk is full,
// the machine keeps that version and reports the problem.
//
// If the plane refuses a check-in, the machine cannot know whether the gate token or
// the credential is wrong. It then fetches the gate token. This request needs the
// credential but no gate token, so its answer tells which of the two is wrong.

// gateNextFile holds a gate token that was fetched and that the plane has not accepted yet.
const gateNextFile = GateFile + ".next"

// MaterialFetcher downloads one version of a material, such as the gate token, authenticating with c. If the plane
// currently distributes another version, m is nil and `want` is that version.
type MaterialFetcher interface {
	FetchMaterial(ctx context.Context, c Credential, kind string, version int64) (m *wire.Material, want int64, err error)
}

// gateTokenState is the state of the gate token. It is guarded by Store.mu.
type gateTokenState struct {
	current           *wire.CredentialGate // the most recently accepted or installed token
	next              *wire.CredentialGate // a fetched token that the plane has not accepted yet
	nextRefused       bool                 // the plane refused `next`, so the machine presents `current`
	nextAccepted      bool                 // the plane accepted `next`
	currentReaccepted bool                 // the plane accepted `current` after refusing `next`
	writeProblem      string               // why the last write failed
}

func (g *gateTokenState) tokenToPresent() *wire.CredentialGate {
	if g.next == nil {
		return g.current
	}
	if g.nextRefused && g.current != nil {
		return g.current
	}
	return g.next
}

// isNextDisproved reports whether the plane refused the fetched token and then accepted the current one.
func (g *gateTokenState) isNextDisproved() bool {
	return g.next != nil && g.nextRefused && g.currentReaccepted
}

// tokenWithVersion returns the token with this version, or nil.
func (g *gateTokenState) tokenWithVersion(version int64) *wire.CredentialGate {
	for _, v := range []*wire.CredentialGate{g.next, g.current} {
		if v != nil && v.Version == version {
			return v
		}
	}
	return nil
}

// selectToken selects v as the token to present. v must be g.current or g.next.
func (g *gateTokenState) selectToken(v *wire.CredentialGate) {
	g.nextRefused, g.currentReaccepted = v != g.next, false
}

// readGateTokens reads the files `gate` and `gate.next`. A damaged gate.next is treated as missing. This is safe: the
// machine writes a new token and reads it back before it presents it, so a partly written token was never used.
func (s *Store) readGateTokens() (g gateTokenState, err error) {
	b, err := s.fs.Read(gateNextFile)
	if err == nil {
		if v, err := wire.ParseGateFile(string(b)); err == nil {
			g.next = &v
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return g, err
	}

	if b, err = s.fs.Read(GateFile); errors.Is(err, fs.ErrNotExist) {
		return g, nil
	}
	if err != nil {
		return g, err
	}

	v, err := wire.ParseGateFile(string(b))
	if err != nil {
		return g, errDamaged
	}

	g.current = &v
	if g.next != nil && *g.next == v {
		g.next = nil
	}

	return g, nil
}

// updateFromDisk replaces the in-memory gate tokens with those read from disk. If gate.next is unchanged, it stays
// marked as accepted or refused.
func (g *gateTokenState) updateFromDisk(disk gateTokenState) {
	if g.next != nil && disk.next != nil && *g.next == *disk.next {
		disk.nextRefused = g.nextRefused
		disk.nextAccepted = g.nextAccepted
		disk.currentReaccepted = g.currentReaccepted
	}
	disk.writeProblem = g.writeProblem
	*g = disk
}

// MarkGateAccepted records that the plane accepted a check-in with this version of the gate token.
func (s *Store) MarkGateAccepted(version int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := s.gateTokens.next; n != nil && n.Version == version {
		s.gateTokens.nextAccepted = true
	} else if h := s.gateTokens.current; n != nil && h != nil && h.Version == version {
		s.gateTokens.currentReaccepted = true
	}
}

// AdvanceGateToken continues a gate token rotation after an accepted check-in. If the plane has accepted a new version,
// AdvanceGateToken renames `gate.next` to `gate`. If the plane wants another version, AdvanceGateToken fetches it.
// `moved` reports whether the machine must now present a different version.
func (s *Store) AdvanceGateToken(ctx context.Context, f MaterialFetcher, c Credential, want int64) (moved bool, err error) {
	if err := s.promoteGateIfAccepted(); err != nil {
		return false, err
	}

	s.mu.Lock()
	p := s.gateTokens.tokenToPresent()
	if want == 0 && s.gateTokens.isNextDisproved() {
		s.mu.Unlock()
		return false, s.dropNextGate()
	}

	presentsWanted := p != nil && p.Version == want
	if want == 0 || presentsWanted {
		s.mu.Unlock()
		return false, nil
	}

	if v := s.gateTokens.tokenWithVersion(want); v != nil {
		s.gateTokens.selectToken(v)
		s.mu.Unlock()
		return true, nil
	}
	s.mu.Unlock()

	m, _, err := f.FetchMaterial(ctx, c, wire.MaterialGate, want)
	if err != nil || m == nil { // m is nil if the plane's version has changed again; the next check-in reports it
		return false, err
	}

	return s.stageGateToken(m)
}

// RefetchGateToken finds out whether a check-in was refused because of the gate token. It requests the gate token with
// each credential in turn, starting with the one in use, until a request succeeds. From then on, the machine
// presents that credential. `moved` reports whether the machine must present another gate token.
func (s *Store) RefetchGateToken(ctx context.Context, f MaterialFetcher) (moved bool, err error) {
	s.mu.Lock()
	var has int64
	p := s.gateTokens.tokenToPresent()
	if p != nil {
		has = p.Version
	}
	s.mu.Unlock()

	var last error
	for _, c := range s.distinctCredentials() {
		m, want, err := f.FetchMaterial(ctx, c, wire.MaterialGate, has)
		if err == nil && m == nil && want != 0 {
			m, _, err = f.FetchMaterial(ctx, c, wire.MaterialGate, want)
		}
		if err != nil {
			last = errors.Join(last, err)
			continue
		}

		s.mu.Lock()
		for i := range numSlots {
			if s.credentialBySlot[i].equal(&c) {
				s.slotToPresent = i
			}
		}
		s.mu.Unlock()

		if m == nil { // the plane requires no gate token
			return false, nil
		}

		return s.stageGateToken(m)
	}

	if last != nil {
		// All requests failed, so the gate token may still be the cause of the refused check-in. If the machine has both
		// a current and a new gate token, switch to the one that it did not present last.
		s.mu.Lock()
		defer s.mu.Unlock()
		if g := &s.gateTokens; g.next != nil && g.current != nil {
			g.nextRefused = !g.nextRefused
			return true, last
		}
	}

	return false, last
}

// stageGateToken writes a fetched gate token to gate.next.
func (s *Store) stageGateToken(m *wire.Material) (moved bool, err error) {
	v := wire.CredentialGate{Version: m.Version, Value: m.Value}
	if err := v.Check(); err != nil {
		return false, fmt.Errorf("cannot use the gate token: %w", err)
	}

	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	unlock, err := s.fs.Lock()
	if err != nil {
		return false, s.recordGateWriteResult(err)
	}
	defer unlock()

	s.mu.Lock()
	before := s.gateTokens.tokenToPresent()
	if o := s.gateTokens.tokenWithVersion(v.Version); o != nil && *o == v {
		s.gateTokens.selectToken(o)
		s.mu.Unlock()
		return before != o, nil
	}
	s.mu.Unlock()

	if err := ReplaceAndVerify(s.fs, gateNextFile, []byte(v.FileContent())); err != nil {
		return false, s.recordGateWriteResult(fmt.Errorf("cannot write the new gate token: %w", err))
	}

	s.mu.Lock()
	s.gateTokens.next = &v
	s.gateTokens.nextRefused = false
	s.gateTokens.nextAccepted = false
	s.gateTokens.currentReaccepted = false
	s.mu.Unlock()
	return true, s.recordGateWriteResult(nil)
}

// promoteGateIfAccepted renames `gate.next` to `gate` once the plane has accepted the new token.
func (s *Store) promoteGateIfAccepted() error {
	s.mu.Lock()
	n, accepted := s.gateTokens.next, s.gateTokens.nextAccepted
	s.mu.Unlock()

	if n == nil || !accepted {
		return nil
	}

	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	unlock, err := s.fs.Lock()
	if err != nil {
		return s.recordGateWriteResult(err)
	}
	defer unlock()

	// Another process may have replaced the file, so compare its content with the accepted token.
	b, err := s.fs.Read(gateNextFile)
	if err == nil {
		v, perr := wire.ParseGateFile(string(b))
		if perr != nil || v != *n {
			err = errors.New("another process replaced it")
		}
	}
	if err != nil {
		// The accepted token is only in memory now, so write it to the disk again.
		if err := ReplaceAndVerify(s.fs, gateNextFile, []byte(n.FileContent())); err != nil {
			return s.recordGateWriteResult(fmt.Errorf("cannot store the accepted gate token: %w", err))
		}
	}

	if err := s.fs.Rename(gateNextFile, GateFile); err != nil {
		return s.recordGateWriteResult(fmt.Errorf("cannot store the accepted gate token: %w", err))
	}
	if err := s.fs.SyncDir(); err != nil {
		return s.recordGateWriteResult(fmt.Errorf("cannot store the accepted gate token: %w", err))
	}

	s.mu.Lock()
	s.gateTokens.current = n
	s.gateTokens.next = nil
	s.gateTokens.nextAccepted = false
	s.gateTokens.nextRefused = false
	s.mu.Unlock()
	return s.recordGateWriteResult(nil)
}

// dropNextGate removes gate.next after the plane has withdrawn that version. The caller must first wait
// until the plane has accepted a check-in with the old version again.
func (s *Store) dropNextGate() error {
	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	unlock, err := s.fs.Lock()
	if err != nil {
		return s.recordGateWriteResult(err)
	}
	defer unlock()

	if err := errors.Join(s.fs.Remove(gateNextFile), s.fs.SyncDir()); err != nil {
		return s.recordGateWriteResult(fmt.Errorf("cannot remove the withdrawn gate token: %w", err))
	}

	s.mu.Lock()
	s.gateTokens.next = nil
	s.gateTokens.nextRefused = false
	s.gateTokens.currentReaccepted = false
	s.mu.Unlock()
	return s.recordGateWriteResult(nil)
}

func (s *Store) recordGateWriteResult(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gateTokens.writeProblem = ""
	if err != nil {
		s.gateTokens.writeProblem = err.Error()
	}
	return err
}
