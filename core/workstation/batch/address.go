package batch

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// fetchWithin limits the wait for one machine's address.
const fetchWithin = 30 * time.Second

// findAddresses sets the address or the error of each addressee. It returns an error only after an interrupt.
func (c *Client) findAddresses(ctx context.Context, addressees []*Addressee) error {
	var group errgroup.Group
	group.SetLimit(parallelRequests)
	for _, a := range addressees {
		group.Go(func() error {
			a.address, a.Err = c.findAddress(ctx, a.Machine)
			return nil
		})
	}
	group.Wait()
	return ctx.Err()
}

// findAddress returns the address needed to send orders to a machine. If none is stored locally, it is fetched
// over SSH, provided that the machine is linked.
func (c *Client) findAddress(ctx context.Context, m lookup.Machine) (order.Address, error) {
	if m.LeftOut != nil {
		return order.Address{}, m.LeftOut
	}
	known, err := c.Plane.Machines().Address(m.ID)
	if err != nil {
		return order.Address{}, err
	}
	if known.Value == "" && m.Link == nil {
		known, err = c.openAdmitted(ctx, m, known)
		if err != nil {
			return order.Address{}, err
		}
	}
	if known.Value == "" && m.Link != nil {
		known, err = c.fetchAddress(ctx, m, known)
	}
	name := m.Label()
	switch {
	case known.Value != "":
		return order.ParseAddress(known.Value)
	case ctx.Err() != nil:
		return order.Address{}, ctx.Err()
	case known.Version != "":
		return order.Address{}, tooold.Agent(m.Label(), "for orders: it has version "+known.Version)
	}
	// An old agent cannot print its order address, so suggest an update instead.
	if row, err := c.Client.Machine(ctx, m.ID); err == nil && row.Agent.Version != "" && len(row.Agent.Answers) == 0 {
		return order.Address{}, fault.New(fault.Refused, tooold.CodeAgent, "the agent on %s (version %s) or the plane is too old to support orders", m.Label(), printable.Line(row.Agent.Version)).
			WithSteps(remedy.Fix("", "update", name))
	}
	why := "its SSH destination is not known"
	if err != nil {
		why = err.Error()
	}
	missing := fault.New(fault.Refused, "no_address", "an order for %s requires the machine's encryption key, which fleet cannot fetch over SSH: %s", m.Label(), why).
		WithSteps(remedy.Fix("run agentd id --audience on the machine, then run this on your workstation with the output as ADDRESS", "host", "audience", name, "ADDRESS").WithPlaceholder())
	if c.Plane.Team() != nil { // a colleague's computer usually has the address, which saves a visit
		visit := missing.Steps()[0]
		visit.Text = "only if that does not help, " + visit.Text
		missing = missing.WithSteps(remedy.Fix("ask the user who admitted the machine to run", "team", "save", "--all"), visit)
	} else if reports, _ := c.Client.Signers(ctx, []string{m.ID}); reports[m.ID].Team != nil { // without an answer, the visit remains
		missing = missing.WithSteps(remedy.Look("the machine's team has its encryption key; to see how to join the team from this workstation", "overview")).AddSteps(missing.Steps()...)
	}
	return order.Address{}, c.Plane.Membership().OrPull(missing)
}

// fetchAddress asks the agent for its address, and stores the answer. The connection verifies the machine against its
// SSH account, host key and machine record (R5). After a failure, it returns "known" unchanged.
func (c *Client) fetchAddress(ctx context.Context, m lookup.Machine, known localstate.Address) (localstate.Address, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchWithin)
	defer cancel()
	id, err := c.Agents.Identity(ctx, m)
	if err != nil {
		return known, err
	}
	return c.Plane.Machines().LearnAddress(m.ID, *id)
}

// unlessUnknown adds the hint to pull for a machine that the team's directory lacks. A colleague's new machine that has not
// checked yet looks like an old one.
func (c *Client) unlessUnknown(m lookup.Machine, tooOld *fault.Error) *fault.Error {
	if entry, _ := c.Plane.Entries().Get(m.ID); entry.ID != "" {
		return tooOld
	}
	return c.Plane.Membership().OrPull(tooOld)
}
