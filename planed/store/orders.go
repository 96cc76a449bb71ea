package store

import (
	"context"
	"time"

	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/identity"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
)

// OrderFilter selects orders. Fields with zero values are ignored.
type OrderFilter struct {
	Machine    string
	ID         string
	State      string    // only orders that are in this state at the time OrderFilter.Now
	Failed     bool      // see order.Order.Failed
	EndedSince time.Time // only orders that have ended or expired since this time
	Submitter  string
	Since      time.Time
	Before     uint64 // only orders with a lower number
	Limit      int    // the maximum number of orders; it must be set
	Now        time.Time
}

// MachineRequest identifies the machine that sends an order request or uploads a log.
type MachineRequest struct {
	Machine   string
	Presented machine.Proof
	At        time.Time
	Gap       time.Duration // Policy.MinGap, for machine.Meter; 0 disables the rate limit
}

// OrderOffer is the result of ClaimOrder.
type OrderOffer struct {
	Standing identity.Standing // if it is neither Current nor Next, the claim was refused
	Order    *order.Order      // nil if no order can start now
	Sealed   []byte            // the encrypted text
	More     bool              // another order can start now, too
	Next     time.Duration     // how long the machine should wait before it polls for orders again
}

// OrderReported is the result of ReportOrder.
type OrderReported struct {
	Standing identity.Standing // if it is neither Current nor Next, the report was refused
	Order    *order.Order      // nil if there is no such order
	Changed  bool              // the report changed the state
}

// OrderCounts holds the totals for unfinished orders.
type OrderCounts struct {
	Waiting, Claimed int
	Bytes            int64 // the size of their encrypted texts
}

// Orders is the part of a store that handles orders. The rules for orders are in package order.
type Orders interface {
	// SubmitOrder stores an order. If the machine has an order with the same ID and content, it
	// returns that order, and created is false. If there is no such machine, the error is
	// ErrNotFound or a *GoneError. SubmitOrder can also return order.ErrTaken and an
	// *order.FullError.
	SubmitOrder(ctx context.Context, s *wire.OrderSubmission, by machine.By, now time.Time) (o *order.Order, created bool, err error)
	// CancelOrder cancels an order. It returns ErrNotFound if there is no such order, or if the
	// person is not allowed to see it. If it is too late to cancel the order, the error is
	// order.ErrStarted or order.ErrEnded.
	CancelOrder(ctx context.Context, machine, id string, by machine.By, now time.Time) (*order.Order, error)
	// Orders returns the orders that the person is allowed to see, newest first. To get the following page,
	// pass next as OrderFilter.Before. On the last page, next is 0.
	Orders(ctx context.Context, f OrderFilter, by machine.By) (all []*order.Order, next uint64, err error)
	// ClaimOrder hands out the next order. Before that, it checks again whether the submitter is locked and
	// whether the machine has changed owners. In either case, it cancels the order and tries the next one.
	ClaimOrder(ctx context.Context, r MachineRequest, c order.Claim) (OrderOffer, error)
	// ReportOrder applies a report. A nil report only confirms that the machine still holds the order.
	ReportOrder(ctx context.Context, r MachineRequest, id string, report *wire.OrderReport) (OrderReported, error)
	// CountOrders returns the totals for unfinished orders without reading the disk.
	CountOrders() OrderCounts
}
