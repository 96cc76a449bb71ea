// Package audit is the audit log of the plane, a hash chain with one entry for
// every change. It turns an event into the next entry, verifies a chain, and copies
// the log out of the plane. The store appends an entry in the same transaction as
// the change that it records. There is no other way to append.
//
// An event never contains a secret, a digest or a network address. Its actor comes
// from the authenticated identity.
//
// # Rotating the sink manually
//
// An administrator can rename the sink's file, and then run systemctl reload planed. If planed restarts while the new
// file is empty, it writes the whole log again. To replay such files, join all parts first. After a restore, leave
// out the before-restore file and every older one.
//
//	zcat -f audit.log* | sort -t: -k2,2n -u >all.jsonl
//
// # The new file's permissions
//
// After a rotation, the new file keeps the mode, ACL and group. If the plane cannot set that group, it does not rotate,
// so give a log shipper an ACL instead.
package audit

import (
	"fmt"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Event describes a change to be recorded in the audit log.
type Event struct {
	At      time.Time
	Actor   string
	Action  string
	Subject string
	Detail  map[string]string
	// IsOwnerLogin is not recorded. A store on a full disk prefers such an event, because every removal can need one.
	IsOwnerLogin bool
}

// Genesis is the head of an empty chain.
var Genesis = wire.AuditHead{Hash: wire.AuditGenesis}

// NextEntry builds the audit entry for e, chained to the entry that "head" identifies.
func NextEntry(head wire.AuditHead, e Event) wire.AuditEntry {
	entry := wire.AuditEntry{
		Seq: head.Seq + 1,
		// The hash covers the wire format, which has a precision of milliseconds.
		At:       wire.HashedTime{Time: e.At.UTC().Truncate(time.Millisecond)},
		Actor:    e.Actor,
		Action:   e.Action,
		Subject:  e.Subject,
		Detail:   e.Detail,
		PrevHash: head.Hash,
	}

	entry.Hash, _ = entry.ComputeHash() // this fails only if PrevHash is not a hash, which cannot happen here
	return entry
}

// HeadAt is the head of a chain that ends with e.
func HeadAt(e wire.AuditEntry) wire.AuditHead { return wire.AuditHead{Seq: e.Seq, Hash: e.Hash} }

// VerifyNext returns the head of the chain after appending e, or an error if e does not follow the given
// head.
func VerifyNext(head wire.AuditHead, e wire.AuditEntry) (wire.AuditHead, error) {
	sum, ok := e.ComputeHash()
	switch {
	case e.Seq != head.Seq+1:
		return head, fmt.Errorf("audit entries are missing or in the wrong order: entry %d follows entry %d", e.Seq, head.Seq)
	case e.PrevHash != head.Hash:
		return head, fmt.Errorf("audit entry %d does not continue the chain: its \"prev\" field is %s, but the hash of entry %d is %s",
			e.Seq, e.PrevHash, head.Seq, head.Hash)
	case !ok || e.Hash != sum:
		return head, fmt.Errorf("audit entry %d was altered: its content does not match its hash", e.Seq)
	}
	return HeadAt(e), nil
}
