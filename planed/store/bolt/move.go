package bolt

import (
	"context"
	"encoding/binary"
	"errors"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/planed/store/kvstore"
)

// formatFence is added to a file's format version while the plane's data lives in another store. Such a file is
// called fenced. Every version of planed refuses to serve it, because its rows may be outdated.
const formatFence = 1000

// metaFence is the key of the fence token, which identifies the run of planed migrate that fenced the file.
var metaFence = []byte("fence")

// ErrFenced is the error for opening a fenced file without Options.AllowFenced or Options.AllowBackup.
var ErrFenced = errors.New("the store has moved from this file to PostgreSQL")

// ReadFenceToken returns a file's fence token, or "" if the file is not fenced.
func ReadFenceToken(path string) (token string, err error) {
	if err := new(pageCheck).validateClosedFile(path); err != nil {
		return "", err
	}
	db, err := openFile(path, true)
	if err != nil {
		return "", err
	}
	defer db.Close()
	return fenceTokenOf(db), nil
}

// FenceToken is like ReadFenceToken, for an open store.
func (s *Store) FenceToken() string { return fenceTokenOf(s.db) }

func fenceTokenOf(db *bbolt.DB) (token string) {
	db.View(func(t *bbolt.Tx) error {
		if meta := t.Bucket(bucketMeta); meta != nil {
			token = string(meta.Get(metaFence))
		}
		return nil
	})
	return token
}

// SetFenceToken marks the file so that planed refuses to use it as a live store. The token identifies the migration. An
// empty token removes the mark.
func (s *Store) SetFenceToken(token string) error {
	return s.submitToWriter(context.Background(), func(t *tx) error { return t.setFenceToken(token) })
}

func (t *tx) setFenceToken(token string) error {
	has := binary.BigEndian.Uint32(t.Bucket(bucketMeta).Get(metaFormat)) % formatFence
	if token == "" {
		t.del(bucketMeta, metaFence)
	} else {
		has += formatFence
		t.put(bucketMeta, metaFence, []byte(token))
	}
	return t.put(bucketMeta, metaFormat, binary.BigEndian.AppendUint32(nil, has))
}

// Dump implements kvstore.DumpFunc. It omits values that have not been flushed to the file yet.
func (s *Store) Dump(ctx context.Context, f func(kvstore.DumpItem) error) error {
	return s.db.View(func(raw *bbolt.Tx) error {
		t := &tx{Tx: raw, s: s}
		if err := kvstore.DumpMetadata(t, uint64At(t.Bucket(bucketMeta).Get(metaAlive), 0), f); err != nil {
			return err
		}

		seen := t.Bucket(bucketSeen)
		for _, table := range append([]kvstore.Table{kvstore.Audit, kvstore.Machines, kvstore.Requests}, kvstore.Tables...) {
			err := t.Scan(table, kvstore.Range{}, func(k, v []byte) error {
				item := kvstore.DumpItem{Table: table, Key: k, Value: v}
				if table == kvstore.Machines {
					r, slot, err := kvstore.DecodeMachine(string(k), v)
					if err != nil {
						return err
					}
					item.Value = kvstore.EncodeMachine(r, 0)
					item.LastCheckInMicros = int64(uint64At(seen.Get(pageKey(int(slot/timesPerPage))), int(slot%timesPerPage)))
				}

				if err := ctx.Err(); err != nil {
					return err
				}

				return f(item)
			})
			if err != nil {
				return err
			}
		}

		return nil
	})
}

// uint64At returns the nth 64-bit number of b, or 0 if b is too short.
func uint64At(b []byte, n int) uint64 {
	if len(b) < 8*n+8 {
		return 0
	}
	return binary.BigEndian.Uint64(b[8*n:])
}

// BuildFromDump writes a dump to a file that is empty or does not exist, and fences the file with the token.
func BuildFromDump(ctx context.Context, path, token string, from kvstore.DumpFunc) (err error) {
	s, err := Open(path, Options{Create: true, Offline: true, SkipLoadingMachines: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()

	b := builder{s: s}
	return from.InGroups(ctx, func(group []kvstore.DumpItem) error {
		return s.db.Update(func(raw *bbolt.Tx) error {
			b.Tx = raw
			for _, item := range group {
				if err := b.add(item); err != nil {
					return err
				}
			}
			b.putAuditSize()
			return b.setFenceToken(token)
		})
	})
}

// builder holds the state that BuildFromDump carries from one transaction to the next.
type builder struct {
	tx
	checkInPage []byte // the page of last check-in times that is being filled
}

func (b *builder) add(item kvstore.DumpItem) error {
	b.Bucket([]byte(item.Table)).FillPercent = 0.9 // keys arrive in order, so pages need little spare room
	switch item.Table {
	case kvstore.Facts:
		switch key := string(item.Key); {
		case key == kvstore.FactPruned:
			b.put(bucketMeta, metaFormat, binary.BigEndian.AppendUint32(nil, formatPruned))
		case key != kvstore.FactAlive:
			b.SetCounter(kvstore.Table(key), uint64At(item.Value, 0))
			return b.opWriteErr
		case uint64At(item.Value, 0) == 0:
			return nil
		}
	case kvstore.Audit:
		b.auditHead.Seq, b.auditBytes = uint64At(item.Key, 0), b.auditBytes+int64(len(item.Value))
	case kvstore.Machines:
		r, _, err := kvstore.DecodeMachine(string(item.Key), item.Value)
		if err != nil {
			return err
		}
		slot := b.allocateSlot()
		if slot%timesPerPage == 0 {
			b.checkInPage = make([]byte, 8*timesPerPage)
		}
		binary.BigEndian.PutUint64(b.checkInPage[8*(slot%timesPerPage):], uint64(item.LastCheckInMicros))
		b.put(bucketSeen, pageKey(int(slot/timesPerPage)), b.checkInPage)
		item.Value = kvstore.EncodeMachine(r, slot)
	}

	return b.Put(item.Table, item.Key, item.Value)
}
