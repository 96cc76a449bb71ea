package bolt

import (
	"bytes"
	"context"
	"time"

	"go.etcd.io/bbolt"

	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/identity"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

var (
	bucketLog = []byte("log") // machine ID → logRecord
	// bucketLogText maps a machine ID to the packed log. The bucket's sequence number stores the total
	// size of its values, in bytes.
	bucketLogText = []byte("log_text")
)

type logRecord struct {
	RequestedAt time.Time `json:"requested_at"`
	UploadedAt  time.Time `json:"uploaded_at"`
	Truncated   bool      `json:"truncated,omitempty"`
}

// expired reports whether the log is too old to keep. A log dated far in the future is treated as expired too,
// so that a wrong clock cannot preserve it for years.
func (r logRecord) expired(now time.Time) bool { return now.Sub(r.UploadedAt).Abs() >= wire.LogLife }

// UploadLog implements store.Logs.
func (s *Store) UploadLog(ctx context.Context, u store.LogUpload) (store.LogUploaded, error) {
	standing, open, err := s.uploadInMemory(u)
	if err != nil || !open {
		return store.LogUploaded{Standing: standing}, err
	}
	packed, truncated, err := u.Content()
	if err != nil {
		return store.LogUploaded{Standing: standing}, err
	}
	return doFor(ctx, s, func(t *tx) (out store.LogUploaded, err error) {
		r, index, err := t.machine(u.Machine)
		if err != nil {
			return out, err
		}
		standing, events, _ := r.Use(u.Presented, u.At)
		if out.Standing = standing; !accepted(standing) || !r.AnswerLogs(u.Request) {
			return out, nil
		}
		total := t.otherLogBytes(r.ID) + uint64(len(packed))
		if total > store.MaxLogBytes {
			return out, store.ErrLogsFull
		}
		id := []byte(r.ID)
		t.did(t.Bucket(bucketLogText).SetSequence(total))
		t.put(bucketLogText, id, packed)
		t.put(bucketLog, id, mustJSON(logRecord{u.Request.UTC(), u.At.UTC(), truncated}))
		t.put(bucketMachine, id, encode(r, index))
		t.after = append(t.after, func() { s.warm(r, index) })
		out.Stored = true
		return out, t.append(events...)
	})
}

// uploadInMemory verifies the credential and applies the machine's upload rate limit. The "open" result reports
// whether the credential is accepted and the upload answers the pending log request.
func (s *Store) uploadInMemory(u store.LogUpload) (standing identity.Standing, open bool, err error) {
	sh, h := s.hot(u.Machine)
	defer sh.mu.Unlock()
	if h == nil {
		return u.Presented.Judge(&identity.Nobody), false, nil
	}
	if standing = u.Presented.Judge(&h.cred); !accepted(standing) {
		s.refused(h, standing, u.At)
		return standing, false, nil
	}
	if wait := h.uploads.Take(machine.PriceUpload, u.Gap, u.At); wait > 0 {
		return standing, false, &store.LimitError{Wait: wait}
	}
	return standing, h.logs != 0 && h.logs == milli(u.Request), nil
}

// otherLogBytes returns the total size of all logs except this machine's.
func (t *tx) otherLogBytes(id string) uint64 {
	b := t.Bucket(bucketLogText)
	return b.Sequence() - min(b.Sequence(), uint64(len(b.Get([]byte(id)))))
}

// dropLog removes the log of a machine, if there is one.
func (t *tx) dropLog(id string) {
	t.did(t.Bucket(bucketLogText).SetSequence(t.otherLogBytes(id)))
	t.del(bucketLogText, []byte(id))
	t.del(bucketLog, []byte(id))
}

// pruneLogs removes the expired logs.
func (t *tx) pruneLogs(now time.Time) error {
	var expired []string
	err := each(t.Tx, bucketLog, func(id string, r logRecord) error {
		if r.expired(now) {
			expired = append(expired, id)
		}
		return nil
	})
	for _, id := range expired {
		t.dropLog(id)
	}
	return err
}

// Log implements store.Logs.
func (s *Store) Log(ctx context.Context, id string, by machine.By, now time.Time) (log store.Log, err error) {
	r, err := s.Machine(ctx, id)
	if err != nil {
		return log, err
	}
	if err := r.ShowsLog(by); err != nil {
		return log, err
	}
	err = s.db.View(func(t *bbolt.Tx) error {
		rec, ok, err := get[logRecord](t, bucketLog, id)
		if err != nil {
			return err
		}
		if !ok || rec.expired(now) {
			return store.ErrNoLog
		}
		log = store.Log{RequestedAt: rec.RequestedAt, UploadedAt: rec.UploadedAt, Truncated: rec.Truncated,
			Packed: bytes.Clone(t.Bucket(bucketLogText).Get([]byte(id)))}
		return nil
	})
	return log, err
}
