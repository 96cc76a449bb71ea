package audit

import (
	"strconv"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// auditChain verifies a plane's audit log by recomputing the hash of every entry. The log must contain the
// last entry that an earlier run verified.
//
// The plane's operator can prune the oldest entries, which adds a wire.ActionAuditPrune entry to the log.
// Verification fails if pruning removed entries that were added since the previous run.
type auditChain struct {
	lastRunHead   wire.AuditHead // the last entry that an earlier run verified; zero on the first run
	lastPruned    wire.AuditHead // the newest pruned entry; zero if the log was never pruned
	verifiedHead  wire.AuditHead // the last entry that this run has verified
	sawPruneEntry bool           // true once this run has seen the entry that records the pruning
}

const auditBrokenHint = "save the plane's current log (fleet audit --jsonl), and compare it with the copy written by planed serve --audit-sink;\n" +
	"if the plane was restored from a backup, accept the log with fleet audit verify --reset"

func brokenChainError(format string, args ...any) *fault.Error {
	return fault.New(fault.Failure, "audit_broken", "the audit log is invalid: "+format, args...).WithHint(auditBrokenHint)
}

// verifyNext verifies the next entry.
func (c *auditChain) verifyNext(e wire.AuditEntry) error {
	if c.verifiedHead.Hash == "" {
		if err := c.verifyFirst(e); err != nil {
			return err
		}
	}

	if e.Seq != c.verifiedHead.Seq+1 {
		return brokenChainError("found entry %d instead of entry %d", e.Seq, c.verifiedHead.Seq+1)
	}

	sum, ok := e.ComputeHash()
	if e.PrevHash != c.verifiedHead.Hash || !ok {
		return brokenChainError("entry %d does not contain the previous entry's hash", e.Seq)
	}
	if sum != e.Hash {
		return brokenChainError("entry %d was modified", e.Seq)
	}
	if e.Seq == c.lastRunHead.Seq && e.Hash != c.lastRunHead.Hash {
		return brokenChainError("entry %d has changed since the previous verification", e.Seq)
	}

	if e.Action == wire.ActionAuditPrune {
		through, err := strconv.ParseUint(e.Detail["through"], 10, 64)
		// The plane logs the wire.ActionAuditPrune entry before it deletes the old entries. If the plane was
		// interrupted in between, "through" can be higher than the number of the last entry that was actually
		// deleted.
		if err == nil && through >= c.lastPruned.Seq {
			c.sawPruneEntry = true
		}
	}

	c.verifiedHead = wire.AuditHead{Seq: e.Seq, Hash: e.Hash}
	return nil
}

// verifyFirst verifies that e is acceptable as the first entry of the log, which may have been pruned.
func (c *auditChain) verifyFirst(e wire.AuditEntry) error {
	c.verifiedHead.Hash = wire.AuditGenesis
	if e.Seq <= 1 {
		return nil
	}

	c.lastPruned = wire.AuditHead{Seq: e.Seq - 1, Hash: e.PrevHash}
	c.verifiedHead = c.lastPruned
	switch {
	case c.lastRunHead.Seq == 0 || c.lastRunHead.Seq > c.lastPruned.Seq || c.lastRunHead == c.lastPruned:
		return nil
	case c.lastRunHead.Seq == c.lastPruned.Seq:
		return brokenChainError("entry %d has changed since the previous verification", c.lastRunHead.Seq)
	}

	return fault.New(fault.Failure, "audit_pruned",
		"the plane's operator pruned the audit log up to entry %d, but this workstation has verified it only up to entry %d", c.lastPruned.Seq, c.lastRunHead.Seq).
		WithHint("if you need the removed entries, ask the operator for the exported file; to accept the log without them, run fleet audit verify --reset")
}

// verifyComplete verifies that the log is complete. "head" is the entry that the plane reports as its newest.
func (c *auditChain) verifyComplete(head wire.AuditHead) error {
	if c.verifiedHead.Hash == "" {
		c.verifiedHead.Hash = wire.AuditGenesis // the log is empty
	}

	switch {
	case c.verifiedHead.Seq < c.lastRunHead.Seq:
		return brokenChainError("it ends at entry %d, but the previous verification reached entry %d", c.verifiedHead.Seq, c.lastRunHead.Seq)
	case head.Seq == c.verifiedHead.Seq && head.Seq > 0 && head.Hash != c.verifiedHead.Hash:
		return brokenChainError("the last entry (%d) does not match the hash that the plane reports", head.Seq)
	case head.Seq != c.verifiedHead.Seq:
		return brokenChainError("the plane reports entry %d as the last one, but the last entry it sent is %d", head.Seq, c.verifiedHead.Seq)
	case c.lastPruned.Seq > 0 && !c.sawPruneEntry:
		return brokenChainError("it begins at entry %d, and no entry records that earlier ones were removed", c.lastPruned.Seq+1)
	}

	return nil
}
