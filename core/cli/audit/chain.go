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
	known    wire.AuditHead // the last entry that an earlier run verified; zero on the first run
	removed  wire.AuditHead // the newest pruned entry; zero if the log was never pruned
	head     wire.AuditHead // the last entry that this run has verified
	recorded bool           // true once this run has seen the entry that records the pruning
}

const auditBrokenHint = "save the plane's current log (fleet audit --jsonl), and compare it with the copy written by planed serve --audit-sink;\n" +
	"if the plane was restored from a backup, accept the log with fleet audit verify --reset"

func auditBroken(format string, args ...any) *fault.Error {
	return fault.New(fault.Failure, "audit_broken", "the audit log is invalid: "+format, args...).WithHint(auditBrokenHint)
}

// add verifies the next entry.
func (c *auditChain) add(e wire.AuditEntry) error {
	if c.head.Hash == "" {
		if err := c.begin(e); err != nil {
			return err
		}
	}

	if e.Seq != c.head.Seq+1 {
		return auditBroken("found entry %d instead of entry %d", e.Seq, c.head.Seq+1)
	}

	sum, ok := e.Sum()
	if e.Prev != c.head.Hash || !ok {
		return auditBroken("entry %d does not contain the previous entry's hash", e.Seq)
	}
	if sum != e.Hash {
		return auditBroken("entry %d was modified", e.Seq)
	}
	if e.Seq == c.known.Seq && e.Hash != c.known.Hash {
		return auditBroken("entry %d has changed since the previous verification", e.Seq)
	}

	if e.Action == wire.ActionAuditPrune {
		through, err := strconv.ParseUint(e.Detail["through"], 10, 64)
		// The plane logs the wire.ActionAuditPrune entry before it deletes the old entries. If the plane was
		// interrupted in between, "through" can be higher than the number of the last entry that was actually
		// deleted.
		c.recorded = c.recorded || (err == nil && through >= c.removed.Seq)
	}

	c.head = wire.AuditHead{Seq: e.Seq, Hash: e.Hash}
	return nil
}

// begin verifies that e is acceptable as the first entry of the log, which may have been pruned.
func (c *auditChain) begin(e wire.AuditEntry) error {
	c.head.Hash = wire.AuditGenesis
	if e.Seq <= 1 {
		return nil
	}

	c.removed = wire.AuditHead{Seq: e.Seq - 1, Hash: e.Prev}
	c.head = c.removed
	switch {
	case c.known.Seq == 0 || c.known.Seq > c.removed.Seq || c.known == c.removed:
		return nil
	case c.known.Seq == c.removed.Seq:
		return auditBroken("entry %d has changed since the previous verification", c.known.Seq)
	}

	return fault.New(fault.Failure, "audit_pruned",
		"the plane's operator pruned the audit log up to entry %d, but this workstation has verified it only up to entry %d", c.removed.Seq, c.known.Seq).
		WithHint("if you need the removed entries, ask the operator for the exported file; to accept the log without them, run fleet audit verify --reset")
}

// end verifies that the log is complete. "head" is the entry that the plane reports as its newest.
func (c *auditChain) end(head wire.AuditHead) error {
	if c.head.Hash == "" {
		c.head.Hash = wire.AuditGenesis // the log is empty
	}

	switch {
	case c.head.Seq < c.known.Seq:
		return auditBroken("it ends at entry %d, but the previous verification reached entry %d", c.head.Seq, c.known.Seq)
	case head.Seq == c.head.Seq && head.Seq > 0 && head.Hash != c.head.Hash:
		return auditBroken("the last entry (%d) does not match the hash that the plane reports", head.Seq)
	case head.Seq != c.head.Seq:
		return auditBroken("the plane reports entry %d as the last one, but the last entry it sent is %d", head.Seq, c.head.Seq)
	case c.removed.Seq > 0 && !c.recorded:
		return auditBroken("it begins at entry %d, and no entry records that earlier ones were removed", c.removed.Seq+1)
	}

	return nil
}
