package audit_test

import (
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// seal sets the hash of an entry.
func seal(e wire.AuditEntry) wire.AuditEntry {
	e.Hash, _ = e.ComputeHash()
	return e
}

func TestAuditVerifyFindsEveryChange(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*inprocess.Plane)
		words  string // part of the expected error; "": the chain is valid
	}{
		"nothing":   {func(*inprocess.Plane) {}, ""},
		"grown":     {func(p *inprocess.Plane) { p.Audit = clitest.AuditChain(5) }, ""},
		"altered":   {func(p *inprocess.Plane) { p.Audit[1].Actor = "person:eve" }, "entry 2 was modified"},
		"detail":    {func(p *inprocess.Plane) { p.Audit[1].Detail["to"] = "x" }, "entry 2 was modified"},
		"removed":   {func(p *inprocess.Plane) { p.Audit = slices.Delete(p.Audit, 1, 2) }, "found entry 3 instead of entry 2"},
		"swapped":   {func(p *inprocess.Plane) { p.Audit[1], p.Audit[2] = p.Audit[2], p.Audit[1] }, "found entry 3 instead of entry 2"},
		"beheaded":  {func(p *inprocess.Plane) { p.Audit = p.Audit[1:] }, "no entry records that earlier ones were removed"},
		"shortened": {func(p *inprocess.Plane) { p.Audit = p.Audit[:2] }, "it ends at entry 2, but the previous verification reached entry 3"},
		"emptied":   {func(p *inprocess.Plane) { p.Audit = nil }, "it ends at entry 0, but the previous verification reached entry 3"},
		"forged anew": {func(p *inprocess.Plane) {
			prev := p.Audit[0].PrevHash
			for i := range p.Audit {
				p.Audit[i].Actor, p.Audit[i].PrevHash = "person:eve", prev
				p.Audit[i] = seal(p.Audit[i])
				prev = p.Audit[i].Hash
			}
		}, "entry 3 has changed since the previous verification"},
		"another head": {func(p *inprocess.Plane) {
			p.Head = &wire.AuditHead{Seq: 4, Hash: strings.Repeat("ab", 32)}
		}, "the plane reports entry 4 as the last one, but the last entry it sent is 3"},
		"no prev": {func(p *inprocess.Plane) { p.Audit[2].PrevHash = "zz" }, "entry 3 does not contain the previous entry's hash"},
	} {
		t.Run(name, func(t *testing.T) {
			p := inprocess.NewPlane(t)
			if _, errOut, exit := p.Run("audit", "verify"); exit != 0 {
				t.Fatalf("audit verify: got exit %v, stderr %q; want exit 0", exit, errOut)
			}

			before := p.State().VerifiedAuditHead()
			p.Lock()
			tt.change(p)
			p.Unlock()

			_, errOut, exit := p.Run("audit", "verify")
			if tt.words == "" {
				if exit != 0 || p.State().VerifiedAuditHead().Seq != uint64(len(p.Audit)) {
					t.Errorf("exit %d, %+v: %s", exit, p.State().VerifiedAuditHead(), errOut)
				}
				return
			}

			if exit != fault.Failure || !strings.Contains(errOut, tt.words) {
				t.Errorf("exit %d: %s", exit, errOut)
			}
			if p.State().VerifiedAuditHead() != before {
				t.Error("the head of a chain that does not hold was remembered")
			}
		})
	}
}

func TestAuditVerifyResetAcceptsRestoredChain(t *testing.T) {
	p := inprocess.NewPlane(t)
	p.Run("audit", "verify")
	p.Audit = p.Audit[:2]
	if _, _, exit := p.Run("audit", "verify"); exit != fault.Failure {
		t.Fatalf("audit verify: got exit %v, want fault.Failure", exit)
	}
	if _, errOut, exit := p.Run("audit", "verify", "--reset"); exit != 0 || p.State().VerifiedAuditHead().Seq != 2 {
		t.Fatalf("audit verify --reset: got exit %v, stderr %q; want exit 0 and audit head 2", exit, errOut)
	}
}
