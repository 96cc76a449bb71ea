package bolt

import (
	"bytes"
	"context"
	"encoding/binary"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
)

// auditScanLimit is how many entries Audit reads in one transaction. The limit keeps transactions short, because
// bbolt cannot reuse freed pages while a read transaction is open.
const auditScanLimit = auditSpan

// Audit returns the entries that the filter selects, oldest first.
func (s *Store) Audit(ctx context.Context, f store.AuditFilter) (wire.Audit, error) {
	a := wire.Audit{Schema: wire.SchemaAudit, Entries: []wire.AuditEntry{}}
	head, err := s.AuditHead(ctx)
	if err != nil {
		return a, err
	}

	a.Head = head
	hasRoom := func() bool { return f.Limit == 0 || len(a.Entries) < f.Limit }
	for from := f.AfterSeq + 1; from <= head.Seq && hasRoom(); {
		if err := ctx.Err(); err != nil {
			return a, err
		}
		if from, err = s.scanAudit(&a, f, s.auditTimes.skipOlderSpans(from, f.Since)); err != nil {
			return a, err
		}
	}

	return a, nil
}

// scanAudit reads up to auditScanLimit entries and appends the matching ones to a.Entries. It returns the sequence
// number at which to continue.
func (s *Store) scanAudit(a *wire.Audit, f store.AuditFilter, from uint64) (next uint64, err error) {
	who := "machine:" + f.Machine
	next = a.Head.Seq + 1 // the result if the scan reaches the end of the log
	err = s.db.View(func(t *bbolt.Tx) error {
		c := t.Bucket(bucketAudit).Cursor()
		read := 0
		for k, v := c.Seek(kvstore.SeqKey(from)); k != nil; k, v = c.Next() {
			seq := binary.BigEndian.Uint64(k)
			if seq > a.Head.Seq {
				return nil
			}

			isFull := f.Limit > 0 && len(a.Entries) == f.Limit
			if read == auditScanLimit || isFull {
				next = seq
				return nil
			}

			read++
			if !bytes.Contains(v, []byte(f.Machine)) { // cheap prefilter that avoids decoding most entries
				continue
			}

			e, err := kvstore.DecodeAuditEntry(v)
			if err != nil {
				return err
			}
			matchesMachine := f.Machine == "" || e.Subject == who || e.Actor == who
			if matchesMachine && !e.At.Before(f.Since) {
				a.Entries = append(a.Entries, e)
			}
		}

		return nil
	})

	return next, err
}

// AuditHead returns the number and the hash of the last durable entry. A read transaction could already see an entry that a
// power cut would still remove.
func (s *Store) AuditHead(context.Context) (wire.AuditHead, error) {
	s.auditMu.Lock()
	defer s.auditMu.Unlock()
	return s.auditHead, nil
}

// AuditChanged returns a channel that is closed at the next append.
func (s *Store) AuditChanged() <-chan struct{} {
	s.auditMu.Lock()
	defer s.auditMu.Unlock()
	return s.auditChanged
}
