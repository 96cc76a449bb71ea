package credential

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// AdvanceRotation continues a rotation after an accepted check-in. It promotes credential.next if the plane accepted it,
// and starts or repeats a rotation if one is needed. `request` is the timestamp of the plane's rotation
// request, or nil. The first generation is always replaced, because its secret was sent over the network (R1).
// `moved` reports whether the machine must now present a different credential.
func (s *Store) AdvanceRotation(ctx context.Context, r Rotator, request *time.Time) (moved bool, err error) {
	s.mu.Lock()
	acc := s.lastAccepted
	s.mu.Unlock()
	if acc == nil {
		return false, nil
	}
	if request != nil && request.Equal(acc.RotationRequestedAt) {
		request = nil
	}
	return s.rotateFrom(ctx, r, acc, request)
}

// RotateAfterCertRenewal is like AdvanceRotation, but follows a certificate renewal in which the plane accepted this
// generation. It stages a successor even if that generation was created for the same request, because only an unused token
// can end mutual TLS.
func (s *Store) RotateAfterCertRenewal(ctx context.Context, r Rotator, generation int64, request time.Time) (moved bool, err error) {
	s.mu.Lock()
	var acc *Credential
	if presented := s.credentialBySlot[s.slotToPresent]; presented != nil && presented.Generation == generation {
		acc = presented
		s.lastAccepted = acc
	}
	s.mu.Unlock()
	if acc == nil {
		return false, nil
	}
	return s.rotateFrom(ctx, r, acc, &request)
}

// rotateFrom rotates from acc. request is nil unless it needs a new credential.
func (s *Store) rotateFrom(ctx context.Context, r Rotator, acc *Credential, request *time.Time) (moved bool, err error) {
	target, err := s.prepareRotation(acc, request)
	if err != nil || target == nil {
		return false, err
	}

	// An install may replace the files while this request is in flight, so check afterwards that the store still
	// holds `target`.
	err = r.RegisterNextSecret(ctx, *acc, wire.RotateRequest{NewGeneration: target.Generation, NewSecretDigest: target.Secret.Digest().Hex()})
	var b BehindError
	if err != nil && !(errors.As(err, &b) && b.IsCredentialBehind()) {
		return false, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	for i := range numSlots {
		if s.credentialBySlot[i].equal(target) {
			s.slotToPresent = i
			s.lastAccepted = nil // nothing more to do until the plane accepts the next check-in
			return true, nil
		}
	}

	return false, nil
}

// TakeRestoredFromMemory reports whether the accepted credential was written back from memory since the last call.
func (s *Store) TakeRestoredFromMemory() bool { return s.restoredFromMemory.Swap(false) }

// prepareRotation does the disk work of AdvanceRotation. It returns the credential to rotate to.
func (s *Store) prepareRotation(acc *Credential, request *time.Time) (target *Credential, err error) {
	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	unlock, err := s.fs.Lock()
	if err != nil {
		return nil, s.recordWriteResult(err)
	}
	defer unlock()

	// Another process may have changed the files: an install, or a second agentd that runs without the
	// single-instance lock. If that process wrote a secret to credential.next, use that secret as the next
	// generation; never replace it.
	lost := s.reload()
	s.mu.Lock()
	loaded, damaged, record, blocked := s.credentialBySlot, s.damageBySlot, s.acceptance, s.readOrSyncErr
	stale := s.lastAccepted == nil
	s.mu.Unlock()

	switch {
	case stale:
		return nil, nil
	case blocked != nil: // rename nothing while a file is unreadable
		return nil, s.recordWriteResult(blocked)
	}

	if lost != nil {
		if err := s.writeNext(lost, damaged); err != nil {
			return nil, s.recordWriteResult(fmt.Errorf("cannot restore the missing credential file: %w", err))
		}
		loaded, damaged[next] = s.markRestoredAsNext(lost), ""
		if lost.equal(acc) {
			s.restoredFromMemory.Store(true)
		}
	}

	if acc.equal(loaded[next]) {
		if err := s.promoteNext(loaded, damaged); err != nil {
			return nil, s.recordWriteResult(fmt.Errorf("cannot switch to the new credential: %w", err))
		}
		s.mu.Lock()
		loaded, damaged = s.credentialBySlot, s.damageBySlot
		s.mu.Unlock()
	}

	lasts := record.isAcceptedForDay() && record.CredentialGeneration == acc.Generation
	if lasts && acc.equal(loaded[current]) && !acc.equal(loaded[lasting]) {
		if err := s.copyCurrentToLasting(acc, damaged); err != nil {
			return nil, s.recordWriteResult(fmt.Errorf("cannot keep a copy of the credential: %w", err))
		}
		loaded[lasting] = acc
	}

	s.saveAcceptanceIfDue(record)
	for _, c := range loaded {
		if c != nil && c.Generation == acc.Generation+1 {
			return c, nil
		}
	}

	newest := true
	for _, c := range loaded {
		if c != nil && c.Generation > acc.Generation {
			newest = false
		}
	}

	if !newest && lasts && acc.equal(loaded[lasting]) {
		if err := s.revertToLasting(acc, loaded, damaged); err != nil {
			return nil, s.recordWriteResult(fmt.Errorf("cannot switch back to an earlier credential: %w", err))
		}
	}

	needsRotation := request != nil || acc.Generation <= 1
	if !newest || !needsRotation {
		return nil, s.recordWriteResult(nil)
	}

	c := &Credential{MachineID: acc.MachineID, Generation: acc.Generation + 1, Secret: secret.New("fm_")}
	if request != nil {
		c.RotationRequestedAt = *request
	}

	if err := s.writeNext(c, damaged); err != nil {
		return nil, s.recordWriteResult(fmt.Errorf("cannot write the new credential: %w", err))
	}

	s.recordWriteResult(nil)
	return c, nil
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

// setAsideIfDamaged renames the file in slot i if it is damaged, to make room for a new one.
func (s *Store) setAsideIfDamaged(i slot, damaged [numSlots]string) error {
	if damaged[i] == "" {
		return nil
	}
	return s.fs.Rename(fileNames[i], fileNames[i]+".damaged")
}

// writeNext writes c to credential.next (step 1 in doc.go).
func (s *Store) writeNext(c *Credential, damaged [numSlots]string) error {
	if err := s.setAsideIfDamaged(next, damaged); err != nil {
		return err
	}
	if err := ReplaceAndVerify(s.fs, NextFile, encode(c)); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.credentialBySlot[next], s.damageBySlot[next] = c, ""
	if s.slotToPresent == next {
		s.slotToPresent = current // present the accepted credential until the plane has the digest of c
	}

	return nil
}

// markRestoredAsNext records in memory that c is now stored as credential.next. It is used when c's file has
// disappeared and agentd has written it back under that name.
func (s *Store) markRestoredAsNext(c *Credential) [numSlots]*Credential {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.credentialBySlot[current].equal(c) {
		s.credentialBySlot[current] = nil
		s.slotToPresent = next
	}
	return s.credentialBySlot
}

// promoteNext makes credential.next the current credential, and keeps the old one as
// credential.previous (step 4 in doc.go).
func (s *Store) promoteNext(loaded [numSlots]*Credential, damaged [numSlots]string) error {
	if err := s.setAsideIfDamaged(current, damaged); err != nil {
		return err
	}

	if loaded[current] != nil {
		if err := s.copyCurrentToSlot(previous, loaded[current], damaged); err != nil {
			return err
		}
	}

	if err := s.fs.Rename(NextFile, CurrentFile); err != nil {
		return err
	}
	if err := s.fs.SyncDir(); err != nil {
		return err
	}

	b, err := s.fs.Read(CurrentFile)
	if err != nil {
		return err
	}

	if c, err := decode(b); err != nil || !c.equal(loaded[next]) {
		return errors.New("the credential file has unexpected content after being replaced")
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if loaded[current] != nil {
		s.credentialBySlot[previous] = loaded[current]
		s.damageBySlot[previous] = ""
	}

	s.credentialBySlot[current], s.credentialBySlot[next] = loaded[next], nil
	s.damageBySlot[current] = ""
	if s.slotToPresent == next {
		s.slotToPresent = current
	}

	return nil
}

// copyCurrentToSlot copies the current credential c to the file of slot i. The copy is a hard link, which
// needs no disk space. On a file system without hard links, it is a separate file.
func (s *Store) copyCurrentToSlot(i slot, c *Credential, damaged [numSlots]string) error {
	if err := s.setAsideIfDamaged(i, damaged); err != nil {
		return err
	}

	tmp := fileNames[i] + ".tmp"
	if err := s.fs.Remove(tmp); err != nil {
		return err
	}

	if err := s.fs.Link(CurrentFile, tmp); err != nil {
		return ReplaceAndVerify(s.fs, fileNames[i], encode(c))
	}
	if err := s.fs.Rename(tmp, fileNames[i]); err != nil {
		return err
	}

	// Remove tmp in case it still exists. If tmp and the destination are hard links to the same file, rename(2) does
	// nothing and keeps both names.
	if err := s.fs.Remove(tmp); err != nil {
		return err
	}

	return s.fs.SyncDir()
}

// copyCurrentToLasting copies the current credential c to credential.lasting. Call it once the plane has been accepting
// c for a day.
func (s *Store) copyCurrentToLasting(c *Credential, damaged [numSlots]string) error {
	if err := s.copyCurrentToSlot(lasting, c, damaged); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.credentialBySlot[lasting], s.damageBySlot[lasting] = c, ""
	return nil
}

// revertToLasting makes c, the credential in credential.lasting, the current credential again. It deletes all later
// generations, because the plane was restored from a backup and no longer knows them. The next call of prepareRotation
// creates the generation after c.
func (s *Store) revertToLasting(c *Credential, loaded [numSlots]*Credential, damaged [numSlots]string) error {
	for _, i := range []slot{next, previous} {
		if loaded[i] != nil {
			if err := s.fs.Remove(fileNames[i]); err != nil {
				return err
			}
		}
	}

	if err := s.setAsideIfDamaged(current, damaged); err != nil {
		return err
	}
	if err := ReplaceAndVerify(s.fs, CurrentFile, encode(c)); err != nil {
		return err
	}

	s.reload()
	return nil
}
