package collection

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
)

const (
	stuckAfter         = 15 * time.Minute // without progress in an upload
	stuckInBucketAfter = 2 * time.Hour    // a bucket shows only whole objects
	stuckIfAbsentAfter = 24 * time.Hour
)

// Status is what the plane says about a pending order.
type Status struct {
	wire.OrderRecord
	IsWatched bool // this run submitted it
	Earlier   int  // how many of the machine's pending orders are older
}

// Upload describes a failed attempt to save an order's files.
type Upload struct {
	Err                       error
	IsDeleted                 bool // the depot no longer has them
	IsForOtherKey             bool
	IsMissing, IsUploading    bool
	Pieces                    int // how much of a missing upload has arrived
	InBucket, IsMachineAbsent bool
}

// Step says what to do about a pending order.
type Step int

const (
	AskAgain Step = iota // keep the order, but give the machine a new one
	Wait                 // the machine gets no new order, because it would upload the same files again
	Download             // save the files; if that fails, call Next again with the Upload
	Forget
)

// Action is the result of Next.
type Action struct {
	Step    Step
	Pending Order // replaces the pending order
	Failure error // to be reported
}

// Next decides what becomes of a pending order. upload is nil until a download has failed.
func Next(pending Order, o Status, upload *Upload, now time.Time) Action {
	switch {
	case o.State == wire.OrderWaiting: // the next order replaces it
		return Action{AskAgain, pending, nil}
	case !wire.IsEndedOrderState(o.State):
		return Action{Wait, pending, nil}
	case o.State == wire.OrderRefused && !o.IsWatched:
		return Action{Forget, pending, fmt.Errorf("order %s was %s", o.ID, phrase.DescribeOrderState(o.OrderRecord))}
	case o.StartedAt == nil:
		return Action{Forget, pending, nil}
	case upload == nil && pending.OwesResult && !o.Succeeded():
		pending.OwesResult = false
		return Action{Download, pending, fmt.Errorf("the command of order %s failed: %s", o.ID, phrase.DescribeOrderState(o.OrderRecord))}
	case upload == nil:
		return Action{Download, pending, nil}
	case upload.IsForOtherKey:
		return Action{Forget, pending, fmt.Errorf("cannot open the files of order %s: %w; the machine is asked again, "+
			"but files that it has deleted since then are missing", o.ID, upload.Err)}
	case upload.IsDeleted:
		return Action{Forget, pending, nil}
	}
	return postpone(pending, o, *upload, now)
}

// postpone decides whether a machine whose files were not saved should send them again.
func postpone(pending Order, o Status, upload Upload, now time.Time) Action {
	var failure error
	if !upload.IsMissing {
		failure = fmt.Errorf("cannot save the files of order %s: %w", o.ID, upload.Err)
	} else if upload.IsUploading || upload.Pieces > pending.Pieces {
		pending.Pieces, pending.ProgressAt = upload.Pieces, now
	}
	if pending.IsSuperseded {
		return Action{AskAgain, pending, failure}
	}

	reportedAt := cmp.Or(o.EndedAt, o.StartedAt).Time
	idle, limit := now.Sub(cmp.Or(pending.ProgressAt, reportedAt)), stuckAfter
	if upload.InBucket {
		limit = stuckInBucketAfter
	}
	if upload.IsMissing && upload.IsMachineAbsent {
		limit = stuckIfAbsentAfter
	} else if upload.IsMissing && idle > limit {
		failure = fault.New(fault.Failure, "not_uploaded", "its upload has made no progress for %s", printable.Age(idle)).
			WithSteps(remedy.Inspect("to see why", "logs", o.MachineName, "--request", "--wait"))
	}

	// Each unsaved archive takes space on the machine, so each doubles the time until the next.
	if idle <= limit<<min(o.Earlier, 6) || errors.Is(upload.Err, syscall.ENOSPC) || errors.Is(upload.Err, syscall.EDQUOT) {
		return Action{Wait, pending, failure}
	}
	return Action{AskAgain, pending, failure}
}

// Apply records an action on one of the machine's pending orders.
func (m *Machine) Apply(pending *Order, action Action) {
	*pending = action.Pending
	if action.Step == Forget {
		m.Pending = slices.DeleteFunc(m.Pending, func(other *Order) bool { return other == pending })
	}
}

// Supersede marks the orders before one whose files were saved.
func (m *Machine) Supersede(saved *Order) {
	for _, earlier := range m.Pending[:slices.Index(m.Pending, saved)] {
		earlier.IsSuperseded = true
	}
}
