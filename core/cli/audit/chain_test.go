package audit

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// auditLog returns a log with n entries. through is a sequence number or "". If it is a number, the
// last entry records that the operator removed the entries up to that number.
func auditLog(n int, through string) (log []wire.AuditEntry) {
	prev := wire.AuditGenesis
	for i := range n {
		e := wire.AuditEntry{Seq: uint64(i + 1), Action: "machine.admit", PrevHash: prev}
		if i == n-1 && through != "" {
			e.Action, e.Detail = wire.ActionAuditPrune, map[string]string{"through": through}
		}
		e.Hash, _ = e.ComputeHash()
		prev, log = e.Hash, append(log, e)
	}
	return log
}

func headOf(e wire.AuditEntry) wire.AuditHead { return wire.AuditHead{Seq: e.Seq, Hash: e.Hash} }

func TestAuditChainAcceptsOnlyRecordedRemovals(t *testing.T) {
	log := auditLog(8, "3")
	other := auditLog(8, "4") // differs from log only in the last entry
	silent := auditLog(8, "")
	forged := headOf(log[2])
	forged.Hash = log[5].Hash

	for name, c := range map[string]struct {
		log   []wire.AuditEntry
		known wire.AuditHead
		words string // part of the expected error; empty: the log is valid
	}{
		"complete, first verification":            {log, wire.AuditHead{}, ""},
		"complete, verified before":               {log, headOf(log[4]), ""},
		"pruned, first verification":              {log[3:], wire.AuditHead{}, ""},
		"pruned after what was verified":          {log[3:], headOf(log[4]), ""},
		"pruned up to what was verified":          {log[3:], headOf(log[2]), ""},
		"pruned up to another entry":              {log[3:], forged, "has changed since the previous verification"},
		"pruned beyond what was verified":         {log[3:], headOf(log[1]), "verified it only up to entry 2"},
		"pruned only in part":                     {log[2:], headOf(log[4]), ""},
		"pruned more than recorded":               {log[4:], headOf(log[5]), "no entry records"},
		"pruned without a record":                 {silent[3:], headOf(log[4]), "no entry records"},
		"shortened":                               {log[:4], headOf(log[5]), "it ends at entry 4"},
		"replaced after what was verified before": {other, headOf(log[7]), "has changed since the previous verification"},
		"with a gap": {append(append([]wire.AuditEntry(nil), log[:2]...), log[3:]...),
			wire.AuditHead{}, "found entry 4 instead of entry 3"},
	} {
		chain := auditChain{lastRunHead: c.known}
		var err error
		for _, e := range c.log {
			if err = chain.verifyNext(e); err != nil {
				break
			}
		}
		if err == nil {
			err = chain.verifyComplete(headOf(c.log[len(c.log)-1]))
		}
		if (err == nil) != (c.words == "") || err != nil && !strings.Contains(err.Error(), c.words) {
			t.Errorf("%s: verifying the chain: got %v, want the result and message of this case", name, err)
		}
	}
}
