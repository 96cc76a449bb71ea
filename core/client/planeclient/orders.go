package planeclient

import (
	"context"
	"math"
	"net/url"
	"strconv"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func orderPath(machine, id string) string {
	return wire.PathOrders + "/" + url.PathEscape(machine) + "/" + url.PathEscape(id)
}

// SubmitOrder submits an order to the plane, and retries once if no answer arrives. The retry is safe, because
// the plane recognizes a repeated order by its ID and returns the existing record.
func (c *Client) SubmitOrder(ctx context.Context, s *wire.OrderSubmission) (Unverified[wire.OrderRecord], error) {
	for again := false; ; again = true {
		o, err := c.requestOrder(ctx, "POST", wire.PathOrders, s, s.MachineID, s.ID)
		wasUnreachable := err != nil && fault.Of(err).Code == codeUnreachable
		if !wasUnreachable || again || ctx.Err() != nil {
			return o, err
		}
	}
}

// Order returns one order.
func (c *Client) Order(ctx context.Context, machine, id string) (Unverified[wire.OrderRecord], error) {
	return c.requestOrder(ctx, "GET", orderPath(machine, id), nil, machine, id)
}

// CancelOrder cancels an order that is still waiting.
func (c *Client) CancelOrder(ctx context.Context, machine, id string) (Unverified[wire.OrderRecord], error) {
	return c.requestOrder(ctx, "POST", orderPath(machine, id)+"/cancel", struct{}{}, machine, id)
}

// CancelOrderAsOutdated is like CancelOrder, and gives the order the code wire.OrderOutdated.
func (c *Client) CancelOrderAsOutdated(ctx context.Context, machine, id string) error {
	_, err := c.requestOrder(ctx, "POST", orderPath(machine, id)+"/cancel", wire.CancelOrderOptions{Outdated: true}, machine, id)
	return err
}

// requestOrder sends a request about one order. It refuses an answer about another order.
func (c *Client) requestOrder(ctx context.Context, method, path string, in any, machine, id string) (Unverified[wire.OrderRecord], error) {
	var none Unverified[wire.OrderRecord]
	o, err := c.request[wire.OrderRecord](ctx, method, path, in)
	if err == nil && (o.Machine != machine || o.ID != id) {
		return none, fault.New(fault.Unreachable, "not_a_plane",
			"the response from the plane %s is about order %s of machine %s, not about order %s of machine %s",
			c.url, o.ID, o.Machine, id, machine)
	}
	if err != nil {
		return none, err
	}

	clearLocalFields(&o)
	return Unverified[wire.OrderRecord]{o}, nil
}

// EachOrder calls each() for every order that the filter selects, newest first. `memory` is the order's
// approximate size in bytes.
func (c *Client) EachOrder(ctx context.Context, f wire.OrderFilter, each func(o Unverified[wire.OrderRecord], memory int) error) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()

	for before := uint64(math.MaxUint64); ; {
		next, err := c.fetchOrdersPage(ctx, f, each)
		number, _ := strconv.ParseUint(next, 10, 64) // a malformed value gives 0 or MaxUint64; both are refused below
		switch {
		case err != nil || next == "":
			return err
		case number == 0 || number >= before:
			return fault.New(fault.Unreachable, "not_a_plane", "the plane %s sent pages of orders that are not in descending order", c.url)
		}
		before, f.AfterCursor = number, next
	}
}

func (c *Client) fetchOrdersPage(ctx context.Context, f wire.OrderFilter,
	each func(o Unverified[wire.OrderRecord], memory int) error) (next string, err error) {
	q := url.Values{}
	for k, v := range map[string]string{"machine": f.MachineID, "id": f.ID, "state": f.State,
		"submitter": f.Submitter, "batch": f.BatchID, "after": f.AfterCursor} {
		if v != "" {
			q.Set(k, v)
		}
	}

	if !f.SubmittedSince.IsZero() {
		q.Set("since", f.SubmittedSince.String())
	}
	if !f.EndedSince.IsZero() {
		q.Set("ended_since", f.EndedSince.String())
	}
	if f.OnlyFailed {
		q.Set("failed", "true")
	}

	if f.OnlyUnresolved {
		q.Set("unresolved", "true")
	}
	if f.OnlyRelays {
		q.Set("meetings", "true")
	}

	path := wire.PathOrders
	if len(q) > 0 {
		path += "?" + q.Encode()
	}

	var head wire.Orders
	err = c.fetchRows(ctx, path, "orders", &head, func(o wire.OrderRecord, size int) error {
		if err := c.checkRequiredFields(&o); err != nil {
			return err
		}
		clearLocalFields(&o)
		return each(Unverified[wire.OrderRecord]{o}, size+1<<10)
	})

	return head.Next, err
}

// Orders returns all orders that the filter selects, newest first.
func (c *Client) Orders(ctx context.Context, f wire.OrderFilter) (Unverified[[]wire.OrderRecord], error) {
	all, memory := []wire.OrderRecord{}, 0
	err := c.EachOrder(ctx, f, func(o Unverified[wire.OrderRecord], size int) error {
		memory += size
		all = append(all, o.answer)
		return checkListMemory(memory, "select fewer orders, for example with --since, or print them with --jsonl")
	})
	return Unverified[[]wire.OrderRecord]{all}, err
}

// DismissFailedOrders ends the attention that failed orders need, for everybody.
func (c *Client) DismissFailedOrders(ctx context.Context, d wire.Dismissal) (wire.Dismissed, error) {
	return c.request[wire.Dismissed](ctx, "POST", wire.PathOrderDismissals, d)
}
