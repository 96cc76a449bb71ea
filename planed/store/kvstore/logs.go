package kvstore

import (
	"bytes"
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

type logRecord struct {
	RequestedAt time.Time `json:"requested_at"`
	UploadedAt  time.Time `json:"uploaded_at"`
	Truncated   bool      `json:"truncated,omitempty"`
}

// expired reports whether the log is too old to keep. A log dated far in the future is treated as expired too,
// so that a wrong clock cannot preserve it for years.
func (r logRecord) expired(now time.Time) bool {
	return now.Sub(r.UploadedAt).Abs() >= wire.LogLifetime
}

// UploadLog implements store.Logs.
func (s *Core) UploadLog(ctx context.Context, u store.LogUpload) (store.LogUploadResult, error) {
	var open bool // whether a log was requested and this upload is the response
	validity, err := s.preauthenticate(ctx, u.Machine, u.At, u.Presented.Validity, func(h *Hot, _ machinecred.Validity) error {
		open = h.logsRequestedAt != 0 && h.logsRequestedAt == unixMilli(u.RequestedAt)
		return limitError(h.uploadLimiter.Charge(machine.CostUpload, u.MinInterval, u.At))
	})
	if err != nil || !isAccepted(validity) || !open {
		return store.LogUploadResult{Validity: validity}, err
	}

	packed, truncated, err := u.Content()
	if err != nil {
		return store.LogUploadResult{Validity: validity}, err
	}

	return updateWithResult(ctx, s, func(t *tx) (out store.LogUploadResult, err error) {
		r, err := t.Machine(u.Machine)
		if err != nil {
			return out, err
		}

		validity, events, _ := r.RecordUse(u.Presented, u.At)
		if out.Validity = validity; !isAccepted(validity) || !r.ClearLogRequest(u.RequestedAt) {
			return out, nil
		}

		total := t.otherLogBytes(r.ID) + uint64(len(packed))
		if total > store.MaxLogBytes {
			return out, store.ErrLogsFull
		}

		id := []byte(r.ID)
		t.SetCounter(LogTexts, total)
		t.Put(LogTexts, id, packed)
		t.Put(Logs, id, mustJSON(logRecord{u.RequestedAt.UTC(), u.At.UTC(), truncated}))
		t.PutMachine(r)
		out.Stored = true
		return out, t.Append(events...)
	})
}

// otherLogBytes returns the total size of all logs except this machine's.
func (t *tx) otherLogBytes(id string) uint64 {
	total := t.Counter(LogTexts)
	return total - min(total, uint64(len(t.Get(LogTexts, []byte(id)))))
}

// dropLog removes the log of a machine, if there is one.
func (t *tx) dropLog(id string) {
	t.SetCounter(LogTexts, t.otherLogBytes(id))
	t.Delete(LogTexts, []byte(id))
	t.Delete(Logs, []byte(id))
}

// pruneLogs removes one batch of expired logs.
func (t *tx) pruneLogs(now time.Time) (int, error) {
	var expired []string
	err := each(t.Tx, Logs, func(id string, r logRecord) error {
		if r.expired(now) {
			expired = append(expired, id)
		}
		if len(expired) == cleanupGroupSize {
			return errStopScan
		}
		return nil
	})
	if err != nil && !errors.Is(err, errStopScan) {
		return 0, err
	}

	for _, id := range expired {
		t.dropLog(id)
	}

	return len(expired), nil
}

// Log implements store.Logs.
func (s *Core) Log(ctx context.Context, id string, by machine.Requester, now time.Time) (log store.Log, err error) {
	r, err := s.Machine(ctx, id)
	if err != nil {
		return log, err
	}

	if err := r.CheckMayReadLog(by); err != nil {
		return log, err
	}

	err = s.backend.View(ctx, func(t Reader) error {
		rec, ok, err := get[logRecord](t, Logs, id)
		if err != nil {
			return err
		}
		if !ok || rec.expired(now) {
			return store.ErrNoLog
		}
		log = store.Log{RequestedAt: rec.RequestedAt, UploadedAt: rec.UploadedAt, Truncated: rec.Truncated,
			Packed: bytes.Clone(t.Get(LogTexts, []byte(id)))}
		return nil
	})

	return log, err
}
