package bolt

import (
	"bytes"
	"context"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/planed/store/kvstore"
)

// backend implements kvstore.Backend.
type backend struct{ *Store }

func (b backend) View(_ context.Context, f func(kvstore.Reader) error) error {
	return b.db.View(func(t *bbolt.Tx) error { return f(b.reader(t)) })
}

func (b backend) ViewForMachineRequest(ctx context.Context, f func(kvstore.Reader) error) error {
	return b.View(ctx, f)
}

func (b backend) Update(ctx context.Context, f func(kvstore.Tx) error) error {
	return b.submitWithTimeout(ctx, func(t *tx) error { return f(t) })
}

func (b backend) UpdateMachine(ctx context.Context, f func(kvstore.Tx) error) error {
	return b.Update(ctx, f)
}

func (b backend) UpdateHot(_ context.Context, id string, at time.Time, f func(*kvstore.Hot) kvstore.LazyWrite) error {
	// Allocate the placeholder for an unknown machine on every call, so that the call takes the same time whether or
	// not the machine exists (R24).
	nobody := new(kvstore.Hot)
	sh, h := b.lockHotRow(id)
	defer sh.mu.Unlock()
	if h == nil {
		f(nobody)
	} else {
		b.applyLazyWrite(h.slot, f(&h.Hot), at)
	}
	return nil
}

func (s *Store) reader(t *bbolt.Tx) kvstore.Reader { return &tx{Tx: t, s: s} }

// appendTableNames appends the names of kvstore's tables to a list of bucket names.
func appendTableNames(names ...[]byte) [][]byte {
	for _, table := range kvstore.Tables {
		names = append(names, []byte(table))
	}
	return names
}

// Get treats a missing bucket as empty, and so does Scan. An older file on a read-only disk lacks the newer buckets.
func (t *tx) Get(table kvstore.Table, k []byte) []byte {
	if b := t.Bucket([]byte(table)); b != nil {
		return b.Get(k)
	}
	return nil
}

// The file is mapped into memory, so there is nothing to prefetch.
func (*tx) PrefetchKeys(kvstore.Table, [][]byte)     {}
func (*tx) PrefetchPrefixes(kvstore.Table, [][]byte) {}
func (*tx) PrefetchLeaseRenewals([]uint64)           {}

func (t *tx) Put(table kvstore.Table, k, v []byte) error { return t.put([]byte(table), k, v) }
func (t *tx) Delete(table kvstore.Table, k []byte) error { return t.del([]byte(table), k) }
func (t *tx) Counter(table kvstore.Table) uint64         { return t.Bucket([]byte(table)).Sequence() }
func (t *tx) SetCounter(table kvstore.Table, n uint64) {
	t.markWritten(t.Bucket([]byte(table)).SetSequence(n))
}
func (t *tx) ResetRetiringUses(kind string) error { return t.s.useTrackerFor(kind).reset(t) }

func (t *tx) Scan(table kvstore.Table, r kvstore.Range, f func(k, v []byte) error) error {
	bucket := t.Bucket([]byte(table))
	if bucket == nil {
		return nil
	}

	c := bucket.Cursor()
	step := c.Next
	k, v := c.Seek(r.Prefix)
	if r.ReverseBefore != nil {
		step = c.Prev
		if k, _ = c.Seek(r.ReverseBefore); k == nil {
			k, v = c.Last()
		} else {
			k, v = c.Prev()
		}
	}

	for ; k != nil && bytes.HasPrefix(k, r.Prefix); k, v = step() {
		if err := f(k, v); err != nil {
			return err
		}
	}

	return nil
}

// clearBucket deletes all records of a bucket, and returns how many it deleted.
func (t *tx) clearBucket(bucket []byte) int {
	var keys [][]byte // collect the keys first: deleting during iteration is unsafe
	c := t.Bucket(bucket).Cursor()
	for k, _ := c.First(); k != nil; k, _ = c.Next() {
		keys = append(keys, bytes.Clone(k))
	}
	for _, k := range keys {
		t.del(bucket, k)
	}
	return len(keys)
}
