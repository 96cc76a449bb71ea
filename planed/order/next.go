package order

import (
	"cmp"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// Claim is what a machine reports when it asks for an order.
type Claim struct {
	Have      []string // see wire.OrderClaim
	Busy      []Digest
	Idle      bool
	Holds     string
	Stopped   []wire.StopReceipt
	Recalls   bool
	DayShiftS int32
	soon      bool // also consider orders whose retry delay has not passed yet
}

// ClaimOf converts a machine's claim request from its wire format.
func ClaimOf(c *wire.OrderClaim) Claim {
	out := Claim{Have: c.HaveOrders, Idle: c.Idle, Stopped: c.Stopped, Recalls: c.SupportsRecalls, DayShiftS: c.DayShiftS}
	if holds := cmp.Or(c.Holds, c.VendorHolds); holds != "" {
		out.Holds = machine.Code(holds)
	}
	for _, workspaceDigest := range c.BusyWorkspaces {
		out.Busy = append(out.Busy, digestOf(workspaceDigest))
	}
	return out
}

// Lacks reports whether the plane delivered the order, but the machine's claim does not list it. The response may have
// been lost.
func (c *Claim) Lacks(e *Entry) bool { return e.Claimed && !slices.Contains(c.Have, e.ID) }

// Refuses reports whether the machine has said that it cannot start such an order now.
func (c *Claim) Refuses(e *Entry) bool { return holdsBack(c.Holds, e.Extra) }

// holdsBack reports whether the reason that a machine gave for starting no orders applies to an order with this Extra.
// For example, a full disk does not block a repair.
func holdsBack(reason string, extra Extra) bool {
	switch {
	case reason == "", extra.Relay:
		return false
	case extra.Repair:
		return !wire.YieldsToRepair(reason)
	case wire.IsUpkeepKind(extra.Kind):
		return !wire.IsVendorCode(reason)
	}
	return true
}

// Expired reports whether the order is waiting and can no longer be handed out.
func (e *Entry) Expired(now time.Time) bool { return !e.Claimed && !now.Before(e.ExpiresAt) }

// HeldByRollback reports whether the order is held because the plane's database went back in time, and nobody has
// resolved that yet. lastOrder is the highest order number when the plane noticed. Repairs and changes of signers are never
// held, because delaying them is the greater risk. An uninstall is held: it may have been cancelled, and cannot be undone.
func (e *Entry) HeldByRollback(lastOrder uint64) bool {
	isUrgent := e.Extra.Repair || e.Extra.Kind == wire.KindSigners
	return e.Number <= lastOrder && !isUrgent
}

// early reports whether the order cannot start yet, whatever the other orders do. It may be waiting for its start time
// or window, an earlier release, its version to become healthy, a sync to replace it, or the recovery from a database
// rollback.
func (e *Entry) early(now time.Time) bool {
	return e.AwaitsEarlier || e.Unhealthy || e.Outdated || (e.RolledBack && !e.Claimed) || e.beforeItsTime(now)
}

// beforeItsTime reports whether the order waits for its earliest start, or for its window.
func (e *Entry) beforeItsTime(now time.Time) bool {
	return !e.Claimed && (now.Before(e.Extra.NotBefore) || e.Extra.Window.opensIn(now) > 0)
}

// ready reports whether the order waits, and only its batch or other orders can hold it back.
func (e *Entry) ready(c Claim, now time.Time) bool {
	due := !e.early(now) && !now.Before(e.RetryAt)
	return !e.Claimed && due && !e.superseded() && !c.Refuses(e)
}

// holdsQueuePosition reports whether the order holds its position in the machine's queue, so that later orders may have to wait for
// it.
func (e *Entry) holdsQueuePosition(now time.Time) bool {
	return !e.Extra.Repair && !e.early(now) && !e.Expired(now) && !e.superseded()
}

// Next returns the index of the entry to deliver to the machine, or -1 if there is none. The queue holds the
// machine's unfinished orders, oldest first.
//
// If an order was already handed out but is missing from the machine's claim, the earlier answer may
// have been lost, so the plane hands that order out again first. Otherwise, the machine gets the oldest
// waiting order that can start:
//
//   - The orders for one workspace start first come, first served. An order that
//     cannot start therefore holds back the later ones of its workspace.
//   - An order that must run alone starts only if nothing else runs on the machine. No other order
//     starts while it runs.
//   - An order that runs in turn starts only if no order is before it and none runs.
//   - An order that repairs waits for no other order, and holds none back. A relayed connection is such an order, and no blocker
//     holds it either.
//   - An order that a vendor's blocker holds lets maintenance of the agent go first.
//   - An agent update that waits only for sessions lets commands and releases go first (see passesUpdate).
//   - An agent update that does not wait for sessions still runs beside no other order.
//   - An order whose time has not come holds none back, except as in keepFirstSequence. Neither does one
//     that waits for a later version (see Arrange).
func Next(queue []Entry, c Claim, now time.Time) int {
	used := occupancyOf(queue, c, now)
	for _, resend := range []bool{true, false} {
		for i := range queue {
			e := &queue[i]
			isCandidate := !e.Claimed
			if resend {
				isCandidate = c.Lacks(e) && !e.RolledBack
			}
			if !isCandidate || e.Expired(now) || e.early(now) {
				continue
			}
			if !e.isDelayed(c, now) && !used.blocks(e) {
				return i
			}

			yieldsTurn := c.Refuses(e) && wire.IsVendorCode(c.Holds)
			if e.holdsQueuePosition(now) && !yieldsTurn {
				used.workspaces[e.WorkspaceDigest] = true
				used.takeTurn(e, c, now)
			}
		}
	}

	return -1
}

// isDelayed reports whether a blocker, a retry delay or the batch's pacing keeps the order from starting.
func (e *Entry) isDelayed(c Claim, now time.Time) bool {
	awaitsRetry := !c.soon && now.Before(e.RetryAt)
	awaitsBatch := !e.Claimed && e.Gate != ""
	return c.Refuses(e) || awaitsRetry || awaitsBatch
}

// occupancy is what a machine's sessions and earlier orders are using.
type occupancy struct {
	workspaces    map[Digest]bool
	sessions      bool // the machine is not idle
	orders        bool // an order is running
	exclusive     bool // an order that excludes others is running
	turn          bool // an order that runs in turn must wait
	waitingUpdate bool // like turn, but see passesUpdate
}

// occupancyOf accounts for the machine's sessions and claimed orders.
func occupancyOf(queue []Entry, c Claim, now time.Time) occupancy {
	used := occupancy{workspaces: map[Digest]bool{}, sessions: !c.Idle}
	for _, d := range c.Busy {
		used.workspaces[d] = true
	}

	for i := range queue {
		e := &queue[i]
		if e.Claimed && e.holdsQueuePosition(now) {
			used.turn = true
		}
		if !e.Claimed || c.Lacks(e) || e.Extra.Relay {
			continue
		}

		used.orders = true
		used.exclusive = used.exclusive || e.excludesOrders()
		if e.holdsQueuePosition(now) {
			used.workspaces[e.WorkspaceDigest] = true
		}
	}

	return used
}

// blocks reports whether the order must wait for other work.
func (used occupancy) blocks(e *Entry) bool {
	switch {
	case e.Extra.Repair:
		return false
	case used.exclusive, e.excludesOrders() && used.orders, e.Alone && used.sessions:
		return true
	case e.WorkspaceDigest != Digest{} && used.workspaces[e.WorkspaceDigest]:
		return true
	}
	turnTaken := used.turn || (used.waitingUpdate && !e.passesUpdate())
	return !e.Claimed && e.Extra.InTurn && turnTaken
}

// excludesOrders reports whether the order needs a machine on which no other order is running.
func (e *Entry) excludesOrders() bool { return e.Alone || e.Extra.Kind == wire.KindUpdate }

// passesUpdate reports whether the order may start before an earlier agent update that waits only for sessions (R42).
// A rollback must not, because it is meant to undo that update. The plane cannot tell a rollback from other upkeep, or
// from an order without a kind.
func (e *Entry) passesUpdate() bool {
	return e.Extra.Release != nil || e.Extra.Kind == wire.KindRun || e.Extra.Kind == wire.KindSigners
}

// takeTurn makes later orders wait behind e, which cannot start yet. The exception is an agent update that is waiting
// only for sessions to end: a forgotten shell can delay it for weeks, so most orders may pass it.
func (used *occupancy) takeTurn(e *Entry, c Claim, now time.Time) {
	awaitsSessions := !e.Claimed && e.Alone && !c.Idle && !e.isDelayed(c, now)
	if e.Extra.Kind == wire.KindUpdate && awaitsSessions {
		used.waitingUpdate = true
		return
	}
	used.turn = true
}

// Waiting reports whether the plane must look at the machine's queue on each check-in, because there may be an order to
// announce. It does not know which sessions are running.
//
// It is always true if an order with Extra.NeedsBatches is waiting. The time or other machines decide when such an
// order can start, and neither changes this machine's queue.
func Waiting(queue []Entry) bool {
	c := Claim{Idle: true, soon: true}
	for i := range queue {
		e := &queue[i]
		if e.Extra.Stop == wire.StopSent || (!e.Claimed && (e.Hidden || e.Extra.NeedsBatches)) {
			return true
		}
		if e.Claimed {
			c.Have = append(c.Have, e.ID)
		}
	}
	return Next(queue, c, time.Time{}) >= 0
}

// LikelyClaim returns the claim that the machine would send if it asked now, as far as its queue tells.
func LikelyClaim(queue []Entry) Claim {
	c := Claim{Idle: true, Holds: Holds(queue)}
	for i := range queue {
		if queue[i].Claimed {
			c.Have = append(c.Have, queue[i].ID)
		} else if w := queue[i].Extra.Window; w.Known {
			c.DayShiftS = w.ShiftS
		}
	}
	return c
}

// AwaitsSlot reports whether the machine should keep polling between check-ins, because one of its orders may soon get
// a slot.
func AwaitsSlot(queue []Entry, c Claim, now time.Time) bool {
	return ShouldFastPoll(queue, c, now) || firstAwaitingSlot(queue, c, now) != nil
}

// RetryIn returns how long the machine should wait before it asks for an order again.
func RetryIn(queue []Entry, now time.Time) time.Duration {
	wait := IdlePollInterval
	for i := range queue {
		e := &queue[i]
		left := max(Later(e.RetryAt, e.Extra.NotBefore).Sub(now), e.Extra.Window.opensIn(now))
		if !e.Claimed && left > 0 {
			wait = min(wait, left)
		}
	}
	return wait
}

// ShouldFastPoll reports whether the machine should ask again after FastPollInterval, because an order of a small, fast batch waits only
// for its pacing or for its turn.
func ShouldFastPoll(queue []Entry, c Claim, now time.Time) bool {
	for i := range queue {
		e := &queue[i]
		if !e.Small || !e.FreesSlotSoon || !e.ready(c, now) {
			continue
		}
		if e.Gate != "" || (e.Extra.InTurn && behind(queue, e, now)) {
			return true
		}
	}
	return false
}
