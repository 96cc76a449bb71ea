package bolt

import (
	"context"
	"encoding/binary"
	"encoding/json"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// Pruning the audit log takes several transactions. The first one only appends an audit entry that announces
// the pruning and contains the hash of the last entry to remove. Further transactions then remove the entries
// in groups, oldest first, so that no transaction needs much memory. A crash partway through leaves a valid
// log, and the next removal deletes the leftover entries.
//
// An older planed does not know that entries can be removed, and would report the log as damaged. The file is
// therefore marked as formatPruned, which an older planed refuses to open.

// pruneGroup is how many entries one transaction removes.
const pruneGroup = 2000

var (
	metaPruned    = []byte("audit_pruned") // the last removed entry, as wire.AuditHead
	metaAuditSize = []byte("audit_bytes")  // a sequence number, and the log's size up to that entry
)

// PruneAudit implements store.Auditor.
func (s *Store) PruneAudit(ctx context.Context, p store.AuditPrune) (removed uint64, err error) {
	first, err := kvstore.RunWithResult(ctx, s.submitWithTimeout, func(t *tx) (uint64, error) {
		first := firstAuditSeq(t.Tx)
		if p.Through.Seq < first {
			return first, nil
		}
		event, err := kvstore.AuditPruneEvent(p, first, t.Bucket(bucketAudit).Get(kvstore.SeqKey(p.Through.Seq)))
		if err != nil {
			return 0, err
		}
		t.put(bucketMeta, metaFormat, binary.BigEndian.AppendUint32(nil, formatPruned))
		return first, t.AppendAudit(event)
	})
	if err != nil || p.Through.Seq < first {
		return 0, err
	}

	for next := first; next <= p.Through.Seq; next += pruneGroup {
		err := s.submitWithTimeout(ctx, func(t *tx) error { return t.pruneAudit(next, min(next+pruneGroup-1, p.Through.Seq)) })
		if err != nil {
			return next - first, err
		}
	}

	return p.Through.Seq - first + 1, nil
}

// pruneAudit removes the entries with sequence numbers in the range [from, to].
func (t *tx) pruneAudit(from, to uint64) error {
	t.opPriority.removes = true
	entries := t.Bucket(bucketAudit)
	last, err := kvstore.DecodeAuditEntry(entries.Get(kvstore.SeqKey(to)))
	if err != nil {
		return err
	}

	for seq := from; seq <= to; seq++ {
		t.auditEntries--
		t.auditBytes -= int64(len(entries.Get(kvstore.SeqKey(seq))))
		t.del(bucketAudit, kvstore.SeqKey(seq))
	}

	head, err := json.Marshal(audit.HeadAt(last))
	t.markWritten(err)
	t.put(bucketMeta, metaPruned, head)
	return t.putAuditSize()
}

// firstAuditSeq returns the sequence number of the oldest audit entry, or 1 if the log is empty.
func firstAuditSeq(t *bbolt.Tx) uint64 {
	if k, _ := t.Bucket(bucketAudit).Cursor().First(); len(k) == 8 {
		return binary.BigEndian.Uint64(k)
	}
	return 1
}

// prunedHead returns the last removed entry. The oldest entry in the log continues
// the chain from there.
func prunedHead(t *bbolt.Tx) (wire.AuditHead, error) {
	head := audit.Genesis
	if v := t.Bucket(bucketMeta).Get(metaPruned); v != nil {
		err := json.Unmarshal(v, &head)
		return head, err
	}
	return head, nil
}

// putAuditSize saves the audit log's size, together with the sequence number of its last entry. The number lets
// loadAuditSize detect entries appended by an older planed, which does not maintain the size.
func (t *tx) putAuditSize() error {
	v := binary.BigEndian.AppendUint64(nil, t.auditHead.Seq)
	return t.put(bucketMeta, metaAuditSize, binary.BigEndian.AppendUint64(v, uint64(t.auditBytes)))
}

// loadAuditSize returns the number of audit entries and their size in bytes. The size that putAuditSize stored does not
// include entries that an older planed added later. loadAuditSize measures at most about a thousand of those entries and
// estimates the size of the rest, because reading a large log could take minutes.
func loadAuditSize(t *bbolt.Tx, head uint64) (entries, size int64) {
	first := firstAuditSeq(t)
	from := first
	if v := t.Bucket(bucketMeta).Get(metaAuditSize); len(v) == 16 {
		if upTo := binary.BigEndian.Uint64(v); upTo >= first && upTo <= head {
			from, size = upTo+1, int64(binary.BigEndian.Uint64(v[8:]))
		}
	}

	step := max(1, (head+1-from)/1000)
	for seq := from; seq <= head; seq += step {
		size += int64(len(t.Bucket(bucketAudit).Get(kvstore.SeqKey(seq)))) * int64(min(step, head+1-seq))
	}

	return int64(head + 1 - first), size
}
