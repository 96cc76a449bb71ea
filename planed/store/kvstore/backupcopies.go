package kvstore

import (
	"context"
	"maps"
	"strconv"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
)

const (
	backupCopiesKey       = "backup_copies"
	downloadAuditInterval = 24 * time.Hour
	maxUncopiedTime       = 7 * 24 * time.Hour
)

type backupCopiesRecord struct {
	WatchedSince time.Time            `json:"since"`           // the first start of a planed that records downloads
	CopiedAt     time.Time            `json:"copied,omitzero"` // the end of the last download
	AuditedAt    map[string]time.Time `json:"audited"`         // by user
	OptedOutAt   map[string]time.Time `json:"opted_out"`       // by user
}

// backupCopiesOf starts over if the record is missing or damaged.
func backupCopiesOf(t Reader, now time.Time) backupCopiesRecord {
	r, ok, _ := getRecord[backupCopiesRecord](t, PlaneFacts, backupCopiesKey)
	if !ok || r.AuditedAt == nil || r.OptedOutAt == nil {
		return backupCopiesRecord{WatchedSince: now.UTC(), AuditedAt: map[string]time.Time{}, OptedOutAt: map[string]time.Time{}}
	}
	return r
}

func (t *tx) putBackupCopies(r backupCopiesRecord) error {
	return t.Put(PlaneFacts, []byte(backupCopiesKey), mustJSON(r))
}

func (t *tx) startWatchingBackupCopies(now time.Time) {
	if t.Get(PlaneFacts, []byte(backupCopiesKey)) == nil {
		t.putBackupCopies(backupCopiesOf(t, now))
	}
}

// RecordBackupDownload implements store.BackupCopies.
func (s *Core) RecordBackupDownload(ctx context.Context, user string, isLastPart bool, now time.Time) error {
	isDue := func(auditedAt time.Time) bool { return now.Sub(auditedAt).Abs() >= downloadAuditInterval }
	isNews, err := viewWithResult(ctx, s, func(t Reader) (bool, error) { return isLastPart || isDue(backupCopiesOf(t, now).AuditedAt[user]), nil })
	if err != nil || !isNews {
		return err
	}

	return s.update(ctx, func(t *tx) error {
		r := backupCopiesOf(t, now)
		if isLastPart {
			r.CopiedAt = now.UTC()
		}
		if isDue(r.AuditedAt[user]) {
			maps.DeleteFunc(r.AuditedAt, func(_ string, at time.Time) bool { return isDue(at) })
			r.AuditedAt[user] = now.UTC()
			t.AppendAudit(audit.Event{At: now, Actor: "person:" + user, Action: "backup.download", Subject: "plane"})
		}
		return t.putBackupCopies(r)
	})
}

// SetBackupOptOut implements store.BackupCopies.
func (s *Core) SetBackupOptOut(ctx context.Context, user string, optedOut bool, now time.Time) error {
	return s.update(ctx, func(t *tx) error {
		r := backupCopiesOf(t, now)
		if r.hasOptedOut(t, user) == optedOut {
			return nil
		}

		delete(r.OptedOutAt, user)
		if optedOut {
			r.OptedOutAt[user] = now.UTC()
		}
		t.putBackupCopies(r)
		return t.AppendAudit(audit.Event{At: now, Actor: "person:" + user, Action: "backup.opt_out", Subject: "plane",
			Detail: map[string]string{"opted_out": strconv.FormatBool(optedOut)}})
	})
}

// hasOptedOut ignores the choice of an earlier user with the same name.
func (r backupCopiesRecord) hasOptedOut(t Reader, user string) bool {
	at, found := r.OptedOutAt[user]
	p, _, _ := getRecord[personRecord](t, Persons, user)
	isActiveOwner := p.Role == wire.RoleOwner && !p.isLocked()
	return found && isActiveOwner && !p.CreatedAt.After(at)
}

// IsBackupUncopied implements store.BackupCopies.
func (s *Core) IsBackupUncopied(ctx context.Context, takenAt, now time.Time) (bool, error) {
	return viewWithResult(ctx, s, func(t Reader) (bool, error) {
		r := backupCopiesOf(t, now)
		for user := range r.OptedOutAt {
			if r.hasOptedOut(t, user) {
				return false, nil
			}
		}
		return r.CopiedAt.Before(takenAt) && min(now.Sub(r.WatchedSince), now.Sub(r.CopiedAt)) > maxUncopiedTime, nil
	})
}
