package kvstore

import (
	"context"
	"errors"
	"strconv"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/store"
)

// TombstoneTTL is how long a tombstone is kept after its credential was last presented.
const TombstoneTTL = 400 * 24 * time.Hour

// DeleteExpired removes expired sessions, invitations, tokens, approvals, records of wrong enrollment codes, logs,
// histories and orders. It ignores errors, because a store calls it again every hour.
func (s *Core) DeleteExpired(ctx context.Context, now time.Time) {
	s.update(ctx, func(t *tx) error {
		return errors.Join(
			deleteWhere(t, Approvals, func(r approvalRecord) bool { return !now.Before(r.ExpiresAt) }),
			deleteWhere(t, Guesses, func(r wrongCodeRecord) bool {
				return len(r.GuessedAt) == 0 || now.Sub(r.GuessedAt[len(r.GuessedAt)-1]) >= enroll.GuessWindow
			}),
			deleteWhere(t, Sessions, func(r sessionRecord) bool { return !now.Before(r.ExpiresAt) }),
			deleteWhere(t, Tokens, func(r tokenRecord) bool { return now.Sub(r.ExpiresAt) >= ExpiredTokenRetention }),
			deleteWhere(t, JoinTokens, func(r joinTokenRecord) bool { return r.expired(now) }),
			deleteWhere(t, Invitations, func(r invitationRecord) bool { return !now.Before(r.ExpiresAt) }))
	})
	s.removeInGroups(ctx, func(t *tx) (int, error) { return t.pruneExpiredLogs(now) })
	s.pruneDeletedHistories(ctx, now)
	s.expireAndPruneOrders(ctx, now)
}

// removeInGroups calls remove repeatedly, each time in a new transaction. It stops when a call fails or removes less
// than a full batch of records.
func (s *Core) removeInGroups(ctx context.Context, remove func(*tx) (int, error)) {
	for n := cleanupGroupSize; n == cleanupGroupSize; {
		n, _ = updateWithResult(ctx, s, remove)
	}
}

// AuditPruneEvent returns the audit event for a prune of the log, or store.ErrAuditCopyMismatch. "first" is the sequence number
// of the oldest stored entry. "through" is the encoded entry with the number p.Through.Seq, or nil if there is
// none.
func AuditPruneEvent(p store.AuditPrune, first uint64, through []byte) (audit.Event, error) {
	if e, err := DecodeAuditEntry(through); err != nil || e.Hash != p.Through.Hash || p.FirstExportedSeq > first {
		return audit.Event{}, store.ErrAuditCopyMismatch
	}
	return audit.Event{At: p.At, Actor: p.Actor, Action: wire.ActionAuditPrune, Subject: "plane",
		Detail: map[string]string{"through": strconv.FormatUint(p.Through.Seq, 10), "hash": p.Through.Hash}}, nil
}
