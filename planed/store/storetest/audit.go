package storetest

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store"
)

// manyEntries writes at least n audit entries.
func manyEntries(t *testing.T, s store.Store, n int) {
	t.Helper()
	b := newBox(t, s, Owner)
	var wg sync.WaitGroup
	for i := range 100 {
		wg.Go(func() {
			for j := range n / 100 {
				name := fmt.Sprintf("n%d-%d", i, j)
				if _, err := s.EditMachine(t.Context(), b.ID, store.MachineChange{By: Owner, At: Base, NewName: &name}); err != nil {
					t.Error(err)
				}
			}
		})
	}

	wg.Wait()
}

func auditPrune(t *testing.T, f Fixture) {
	s := f.Open(t)
	manyEntries(t, s, 5000)
	all, err := s.Audit(t.Context(), store.AuditFilter{})
	if err != nil {
		t.Fatal(err)
	}

	before := s.Stats()
	if before.AuditEntries != int64(len(all.Entries)) {
		t.Errorf("Stats counts %d audit entries, want %d", before.AuditEntries, len(all.Entries))
	}

	last := all.Entries[4500]
	prune := func(from uint64, through wire.AuditHead) (uint64, error) {
		return s.PruneAudit(t.Context(), store.AuditPrune{Actor: "local:test", At: Base, FirstExportedSeq: from, Through: through})
	}

	for name, c := range map[string]struct {
		from    uint64
		through wire.AuditHead
	}{
		"another chain":   {1, wire.AuditHead{Seq: last.Seq, Hash: last.PrevHash}},
		"missing entries": {2, audit.HeadAt(last)},
		"a later entry":   {1, wire.AuditHead{Seq: 9999, Hash: last.Hash}},
	} {
		if n, err := prune(c.from, c.through); n != 0 || !errors.Is(err, store.ErrAuditCopyMismatch) {
			t.Errorf("removal with a copy that has %s: %d entries removed, %v, want ErrAuditCopyMismatch", name, n, err)
		}
	}

	if s.Stats() != before {
		t.Errorf("a refused removal changed the log: %+v", s.Stats())
	}
	if n, err := prune(1, audit.HeadAt(last)); n != last.Seq || err != nil {
		t.Fatalf("%d entries removed, %v, want %d", n, err, last.Seq)
	}

	check := func(when string) {
		t.Helper()
		rest, err := s.Audit(t.Context(), store.AuditFilter{})
		if err != nil {
			t.Fatal(err)
		}

		head, size := audit.HeadAt(last), 0
		for _, e := range rest.Entries {
			if head, err = audit.VerifyNext(head, e); err != nil {
				t.Fatalf("%s: %v", when, err)
			}
			size++
		}

		if e := rest.Entries[size-1]; e.Action != wire.ActionAuditPrune || e.Detail["hash"] != last.Hash {
			t.Errorf("%s: the last entry must record the removal, but is %+v", when, e)
		}

		st := s.Stats()
		if perEntry := st.AuditBytes / st.AuditEntries; st.AuditEntries != int64(size) || perEntry < 200 || perEntry > 600 {
			t.Errorf("%s: Stats counts %d entries of %d bytes, want %d entries", when, st.AuditEntries, st.AuditBytes, size)
		}

		if problems, err := s.Verify(t.Context()); err != nil || len(problems) > 0 {
			t.Errorf("%s: %q %v", when, problems, err)
		}
	}

	check("after the removal")
	if n, err := prune(1, audit.HeadAt(last)); n != 0 || err != nil {
		t.Errorf("repeating the prune removed %d entries, want 0: %v", n, err)
	}

	f.Crash(t, s)
	s = f.Open(t)
	defer s.Close()
	check("after a crash")
}
