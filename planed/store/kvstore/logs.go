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

type logUploadRecord struct {
	RequestedAt time.Time `json:"requested_at"`
	UploadedAt  time.Time `json:"uploaded_at"`
	Truncated   bool      `json:"truncated,omitempty"`
}

// expired reports whether the log is too old to keep. A log dated far in the future is treated as expired too,
// so that a wrong clock cannot preserve it for years.
func (r logUploadRecord) expired(now time.Time) bool {
	return now.Sub(r.UploadedAt).Abs() >= wire.LogLifetime
}

// UploadLog implements store.Logs.
func (s *Core) UploadLog(ctx context.Context, u store.LogUpload) (store.LogUploadResult, error) {
	var open bool // whether a log was requested and this upload is the response
	validity, err := s.authenticateAndCharge(ctx, u.Machine, u.At, u.Presented.Validity, func(h *Hot, _ machinecred.Validity) error {
		open = h.logsRequestedAt != 0 && h.logsRequestedAt == unixMilli(u.RequestedAt)
		return rateLimitError(h.logUploadLimiter.Charge(machine.CostUpload, u.RateLimitInterval, u.At))
	})
	if err != nil || !validity.IsAccepted() || !open {
		return store.LogUploadResult{CredentialValidity: validity}, err
	}

	packed, truncated, err := u.DecodeContent()
	if err != nil {
		return store.LogUploadResult{CredentialValidity: validity}, err
	}

	return updateWithResult(ctx, s, func(t *tx) (out store.LogUploadResult, err error) {
		r, err := t.Machine(u.Machine)
		if err != nil {
			return out, err
		}

		validity, events, _ := r.RecordCredentialUse(u.Presented, u.At)
		if out.CredentialValidity = validity; !validity.IsAccepted() || !r.ClearLogRequest(u.RequestedAt) {
			return out, nil
		}

		total := t.otherMachinesLogBytes(r.ID) + uint64(len(packed))
		if total > store.MaxLogBytes {
			return out, store.ErrLogsFull
		}

		id := []byte(r.ID)
		t.SetCounter(LogTexts, total)
		t.Put(LogTexts, id, packed)
		t.Put(Logs, id, mustJSON(logUploadRecord{u.RequestedAt.UTC(), u.At.UTC(), truncated}))
		t.PutMachine(r)
		out.Stored = true
		return out, t.AppendAudit(events...)
	})
}

// otherMachinesLogBytes returns the total size of all logs except this machine's.
func (t *tx) otherMachinesLogBytes(id string) uint64 {
	total := t.Counter(LogTexts)
	return total - min(total, uint64(len(t.Get(LogTexts, []byte(id)))))
}

// dropLog removes the log of a machine, if there is one.
func (t *tx) dropLog(id string) {
	t.SetCounter(LogTexts, t.otherMachinesLogBytes(id))
	t.Delete(LogTexts, []byte(id))
	t.Delete(Logs, []byte(id))
}

// pruneExpiredLogs removes one batch of expired logs.
func (t *tx) pruneExpiredLogs(now time.Time) (int, error) {
	var expired []string
	err := eachRecord(t.Tx, Logs, func(id string, r logUploadRecord) error {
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

// UploadedLog implements store.Logs.
func (s *Core) UploadedLog(ctx context.Context, id string, by machine.Requester, now time.Time) (log store.Log, err error) {
	r, err := s.Machine(ctx, id)
	if err != nil {
		return log, err
	}

	if err := r.CheckMayReadLog(by); err != nil {
		return log, err
	}

	err = s.backend.View(ctx, func(t Reader) error {
		rec, ok, err := getRecord[logUploadRecord](t, Logs, id)
		if err != nil {
			return err
		}
		if !ok || rec.expired(now) {
			return store.ErrNoLog
		}
		log = store.Log{RequestedAt: rec.RequestedAt, UploadedAt: rec.UploadedAt, Truncated: rec.Truncated,
			Compressed: bytes.Clone(t.Get(LogTexts, []byte(id)))}
		return nil
	})

	return log, err
}
