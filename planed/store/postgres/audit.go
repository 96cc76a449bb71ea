package postgres

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

func (t *tx) AppendAudit(events ...audit.Event) error {
	for _, e := range events {
		entry := audit.NextEntry(t.planeRow.auditHead, e)
		t.queueLockedWrite(auditTable.insertSQL(), t.advanceAuditHead(entry, kvstore.EncodeAuditEntry(entry))...)
	}
	return t.firstErr
}

// advanceAuditHead makes an entry the head of the log, and returns the values to insert into auditTable.
func (t *tx) advanceAuditHead(e wire.AuditEntry, record []byte) args {
	t.planeRow.auditHead = audit.HeadAt(e)
	t.planeRow.auditBytes += int64(len(record))
	var actor []byte
	if strings.HasPrefix(e.Actor, "machine:") && e.Actor != e.Subject {
		actor = []byte(e.Actor)
	}
	return args{e.Seq, unixMicros(e.At.Time), []byte(e.Subject), actor, record}
}

// Audit returns the entries that the filter selects, oldest first.
func (s *Store) Audit(ctx context.Context, f store.AuditFilter) (wire.Audit, error) {
	var q selectionSQLBuilder
	sql := "SELECT entry FROM audit WHERE seq > " + q.intParam(int64(min(f.AfterSeq, math.MaxInt64)))
	if !f.Since.IsZero() {
		sql += " AND at >= " + q.intParam(unixMicros(f.Since.Add(time.Microsecond-1)))
	}
	if f.Machine != "" {
		sql += fmt.Sprintf(" AND (subject = %s OR actor = %[1]s)", q.textParam("machine:"+f.Machine))
	}

	sql += " ORDER BY seq"
	if f.Limit > 0 {
		sql += " LIMIT " + q.intParam(int64(f.Limit))
	}

	a := wire.Audit{Schema: wire.SchemaAudit, Entries: []wire.AuditEntry{}}
	m := scanMode
	if f.Limit > 0 && f.Since.IsZero() { // the audit sink reads this way, and must not wait behind slow list queries
		m = viewMode
	}

	err := s.runTx(ctx, m, func(t *tx) error {
		var record []byte
		err := t.query(sql, q.params, args{&record}, func() error {
			e, err := kvstore.DecodeAuditEntry(record)
			a.Entries = append(a.Entries, e)
			return err
		})
		a.Head = t.planeRow.auditHead
		return err
	})

	return a, err
}

// AuditHead returns the number and the hash of the last entry.
func (s *Store) AuditHead(ctx context.Context) (wire.AuditHead, error) {
	p, err := s.readPlaneRow(ctx)
	return p.auditHead, err
}

func (s *Store) readPlaneRow(ctx context.Context) (p planeRow, err error) {
	err = s.runTx(ctx, autocommitMode, func(t *tx) error {
		t.sendQueued()
		p = t.planeRow
		return nil
	})
	return p, err
}

func (t *tx) readAuditEntry(seq uint64) (record []byte) {
	t.query(`SELECT entry FROM audit WHERE seq = $1`, args{min(seq, math.MaxInt64)}, args{&record}, nil)
	return record
}

// pruneGroup is how many rows one transaction removes.
const pruneGroup = 2000

// PruneAudit implements store.Auditor. It first records the removal, and then removes the entries in groups,
// oldest first. The log is valid after each group.
func (s *Store) PruneAudit(ctx context.Context, p store.AuditPrune) (removed uint64, err error) {
	first, err := kvstore.RunWithResult(ctx, s.submitUpdate, func(t *tx) (first uint64, err error) {
		t.query(`SELECT coalesce(min(seq), 1) FROM audit`, nil, args{&first}, nil)
		if p.Through.Seq < first {
			return first, nil
		}
		event, err := kvstore.AuditPruneEvent(p, first, t.readAuditEntry(p.Through.Seq))
		if err != nil {
			return 0, err
		}
		return first, t.AppendAudit(event)
	})

	for err == nil && first+removed <= p.Through.Seq {
		through := min(first+removed+pruneGroup-1, p.Through.Seq)
		if err = s.submitUpdate(ctx, func(t *tx) error { return t.pruneAudit(through) }); err == nil {
			removed = through - first + 1
		}
	}

	return removed, err
}

func (t *tx) pruneAudit(through uint64) error {
	record := t.readAuditEntry(through)
	if record == nil {
		return nil // another replica has removed the entry
	}

	last, err := kvstore.DecodeAuditEntry(record)
	if err != nil {
		return err
	}

	head, _ := json.Marshal(audit.HeadAt(last)) // never fails
	t.Put(kvstore.Facts, []byte(kvstore.FactPruned), head)
	var size int64
	return t.query(`DELETE FROM audit WHERE seq <= $1 RETURNING length(entry)`, args{through}, args{&size}, func() error {
		t.planeRow.auditBytes -= size
		return nil
	})
}
