package ledger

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

// TombstonesFor is how long a tombstone is kept after its credential was last presented.
const TombstonesFor = 400 * 24 * time.Hour

// Expire removes expired sessions, invitations, tokens, approvals, records of wrong enrollment codes, logs and
// orders. It ignores errors, because a store calls it again every hour.
func (s *Ledger) Expire(ctx context.Context, now time.Time) {
	s.do(ctx, func(t *tx) error {
		return errors.Join(
			delWhere(t, Approvals, func(r enrolledRecord) bool { return !now.Before(r.ExpiresAt) }),
			delWhere(t, Guesses, func(r guessRecord) bool { return len(r.At) == 0 || now.Sub(r.At[len(r.At)-1]) >= enroll.Window }),
			delWhere(t, Sessions, func(r sessionRecord) bool { return !now.Before(r.ExpiresAt) }),
			delWhere(t, Tokens, func(r tokenRecord) bool { return now.Sub(r.ExpiresAt) >= ExpiredTokensFor }),
			delWhere(t, JoinTokens, func(r joinTokenRecord) bool { return r.expired(now) }),
			delWhere(t, Invitations, func(r invitationRecord) bool { return !now.Before(r.ExpiresAt) }))
	})
	s.inGroups(ctx, func(t *tx) (int, error) { return t.pruneLogs(now) })
	s.pruneOrders(ctx, now)
}

// inGroups calls remove repeatedly, each time in a new transaction. It stops when a call fails or removes less
// than a full batch of records.
func (s *Ledger) inGroups(ctx context.Context, remove func(*tx) (int, error)) {
	for n := perGroup; n == perGroup; {
		n, _ = doFor(ctx, s, remove)
	}
}

// Pruning returns the audit event for a prune of the log, or store.ErrAuditCopy. "first" is the sequence number
// of the oldest stored entry. "through" is the encoded entry with the number p.Through.Seq, or nil if there is
// none.
func Pruning(p store.AuditPrune, first uint64, through []byte) (audit.Event, error) {
	if e, err := DecodeEntry(through); err != nil || e.Hash != p.Through.Hash || p.From > first {
		return audit.Event{}, store.ErrAuditCopy
	}
	return audit.Event{At: p.At, Actor: p.Actor, Action: wire.ActionAuditPrune, Subject: "plane",
		Detail: map[string]string{"through": strconv.FormatUint(p.Through.Seq, 10), "hash": p.Through.Hash}}, nil
}
