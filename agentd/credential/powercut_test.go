package credential

import (
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/secret"
)

func TestCredentialIsFlushed(t *testing.T) { // R20, R21, R26
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		if err := ReplaceAndVerify(Dir(dir), "credential", []byte("secret")); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir + "/credential")
	})
}

func TestEachStepFlushesTheDirectory(t *testing.T) { // R21, R26
	doc := testDoc()
	staged := &Credential{MachineID: doc.MachineID, Generation: 2, Secret: secret.New("fm_")}
	for _, c := range []struct {
		name string
		step func(s *Store) error
	}{
		{"load what a killed process wrote", func(s *Store) error {
			err := s.fs.Write(NextFile, encode(staged))
			s.Reload()
			return err
		}},
		{"promote", func(s *Store) error {
			err := ReplaceAndVerify(s.fs, NextFile, encode(staged))
			s.Reload()
			return errors.Join(err, s.promoteNext(s.credentialBySlot, s.damageBySlot))
		}},
		{"keep a copy", func(s *Store) error { return s.copyCurrentToSlot(lasting, s.credentialBySlot[current], s.damageBySlot) }},
		{"move aside", func(s *Store) error { return s.archiveReplaced(s.credentialBySlot, s.damageBySlot) }},
		{"return after a deletion", (*Store).ClearRevoked},
		{"install after a deletion", func(s *Store) error {
			markErr := s.MarkRevoked(time.Now())
			_, err := s.Install(doc, false)
			return errors.Join(markErr, err)
		}},
		{"keep a gate token", func(s *Store) error {
			s.gateTokens.next = gateOf(2)
			s.gateTokens.nextAccepted = true
			return s.promoteGateIfAccepted()
		}},
		{"drop a gate token", (*Store).dropNextGate},
		{"drop a URL", (*Store).removeNextPlaneFile},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newDisk()
			s := Open(d)
			if _, err := s.Install(doc, false); err != nil {
				t.Fatal(err)
			}

			if err := c.step(s); err != nil || len(d.ops) > 0 {
				t.Errorf("got error %v and %d unflushed changes, want neither", err, len(d.ops))
			}
		})
	}
}
