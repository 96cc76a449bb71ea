package batch

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// VerifyingClient reads orders from the plane, and verifies each result against its machine's signing key (R48).
//
// Package planeclient wraps orders in planeclient.Unverified, and only this file unwraps them, so no caller can skip
// the check by accident. VerifyingClient is safe for concurrent use.
type VerifyingClient struct {
	client *planeclient.Client
	store  *Store
}

// NewVerifyingClient returns the VerifyingClient of a plane, for a caller that has no Finder.
func NewVerifyingClient(p *localstate.Plane, client *planeclient.Client) VerifyingClient {
	return VerifyingClient{client, NewStore(p)}
}

// Order returns one order.
func (c VerifyingClient) Order(ctx context.Context, machine, id string) (wire.OrderRecord, error) {
	return c.verifyOrder(c.client.Order(ctx, machine, id))
}

// CancelOrder cancels an order that is still waiting.
func (c VerifyingClient) CancelOrder(ctx context.Context, machine, id string) (wire.OrderRecord, error) {
	return c.verifyOrder(c.client.CancelOrder(ctx, machine, id))
}

// EachOrder is planeclient.Client.EachOrder with verified results.
func (c VerifyingClient) EachOrder(ctx context.Context, f wire.OrderFilter, each func(o wire.OrderRecord, memory int) error) error {
	return c.client.EachOrder(ctx, f, func(answer planeclient.Unverified[wire.OrderRecord], memory int) error {
		o, err := c.verifyOrder(answer, nil)
		if err != nil {
			return err
		}
		return each(o, memory)
	})
}

// Orders returns all orders that the filter selects, newest first.
func (c VerifyingClient) Orders(ctx context.Context, f wire.OrderFilter) ([]wire.OrderRecord, error) {
	answer, err := c.client.Orders(ctx, f)
	if err != nil {
		return nil, err
	}
	orders := answer.WithoutVerifying()
	if err := c.verifyAll(orders); err != nil {
		return nil, err
	}
	return orders, nil
}

// ReleaseReport is planeclient.Client.Releases with verified results.
func (c VerifyingClient) ReleaseReport(ctx context.Context) (wire.ReleaseReport, error) {
	answer, err := c.client.Releases(ctx)
	if err != nil {
		return wire.ReleaseReport{}, err
	}
	report := answer.WithoutVerifying()
	for _, m := range report.Machines {
		if err := cmp.Or(c.verifyAll(m.Orders), c.verifyAll(m.RepeatInstallOrders)); err != nil {
			return wire.ReleaseReport{}, err
		}
	}
	return report, nil
}

// verify checks an order's result, and fills in MachineID for JSON output.
func (c VerifyingClient) verify(o *wire.OrderRecord) error {
	o.MachineID = o.Machine
	return c.store.markInterruptedIfUnverified(o)
}

func (c VerifyingClient) verifyAll(orders []wire.OrderRecord) error {
	for i := range orders {
		if err := c.verify(&orders[i]); err != nil {
			return err
		}
	}
	return nil
}

// verifyOrder verifies the order that a plane client call returned. It also takes the call's error, so that it can wrap
// the call directly.
func (c VerifyingClient) verifyOrder(answer planeclient.Unverified[wire.OrderRecord], err error) (wire.OrderRecord, error) {
	o := answer.WithoutVerifying()
	if err == nil {
		err = c.verify(&o)
	}
	if err != nil {
		return wire.OrderRecord{}, err
	}
	return o, nil
}

// verifySubmitted is like verifyOrder, for calls that submit several orders or stop requests.
func (c VerifyingClient) verifySubmitted(answer planeclient.Unverified[[]wire.OrderResult], err error) ([]wire.OrderResult, error) {
	if err != nil {
		return nil, err
	}

	results := answer.WithoutVerifying()
	for _, result := range results {
		if result.Order == nil {
			continue
		}
		if err := c.verify(result.Order); err != nil {
			return nil, err
		}
	}

	return results, nil
}
