package order

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/cli/support/batchcmd/follow"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/lookup"
)

// stopTimeout is how long fleet order cancel --running waits for the orders to end. It covers the ten seconds between
// SIGTERM and SIGKILL.
const stopTimeout = 20 * time.Second

// stopClaimedOrders sends a stop for each claimed order, and waits briefly for the machines.
func stopClaimedOrders(ctx context.Context, c *factory.Call, via reach.Reach, client *batch.Client, s *batch.Cancellation) error {
	stopping, err := client.SendStops(ctx, s)
	if err != nil {
		return err
	}

	timeoutCtx, cancel := context.WithTimeout(ctx, stopTimeout)
	var waking sync.WaitGroup
	waking.Go(func() { wakeAgentsOverSSH(timeoutCtx, c, via, stopping) })
	follower := follow.New(c.Call, client.VerifyingClient, s.ClaimedOrders)
	err = follower.PollUntil(timeoutCtx, func(o wire.OrderRecord) bool { return o.Silent || s.StopFailed(o) }, nil)
	timedOut := timeoutCtx.Err() != nil
	cancel()
	waking.Wait()

	s.ClaimedOrders = follower.Orders()
	if timedOut {
		return ctx.Err()
	}

	return err
}

// wakeAgentsOverSSH tells the agents that SSH reaches to fetch their stops now. The others get them after their next check-in.
func wakeAgentsOverSSH(ctx context.Context, c *factory.Call, via reach.Reach, machines []lookup.Machine) {
	links := follow.NewSSHAccess(via)
	defer links.Close()

	var group errgroup.Group
	group.SetLimit(fanout.DefaultParallel)
	for _, m := range machines {
		if links.Reaches(m) && ctx.Err() == nil {
			group.Go(func() error {
				links.RequestPickUp(ctx, fanout.NewMachineCall(c, m), "")
				return nil
			})
		}
	}

	group.Wait()
}

// cancelTimeout limits notifyCancelledOverSSH, because the machines of waiting orders are often asleep.
const cancelTimeout = 20 * time.Second

// notifyCancelledOverSSH tells the machines that SSH reaches of their cancelled orders. A cancel is otherwise only a note at the
// plane, which could still deliver the order (R48). A machine that cannot be told is no error.
func notifyCancelledOverSSH(ctx context.Context, c *factory.Call, via reach.Reach, finder *batch.Finder, orders []wire.OrderRecord) {
	orders = slices.DeleteFunc(slices.Clone(orders), func(r wire.OrderRecord) bool { return r.State != wire.OrderCancelled })
	machines, err := finder.MachinesOfOrders(orders)
	if err != nil {
		cmdflags.Verbosef(c.Call, "cannot notify the machines: %v", err)
		return
	}

	ctx, cancel := context.WithTimeout(ctx, cancelTimeout)
	defer cancel()

	links := follow.NewSSHAccess(via)
	defer links.Close()

	var group errgroup.Group
	group.SetLimit(fanout.DefaultParallel)
	var notified atomic.Int64
	for i, m := range machines {
		if !links.Reaches(m) || ctx.Err() != nil {
			continue
		}
		group.Go(func() error {
			if err := links.PreventOrderStart(ctx, fanout.NewMachineCall(c, m), orders[i].ID); err != nil {
				cmdflags.Verbosef(c.Call, "cannot notify %s: %v", m.DisplayName(), err)
				return nil
			}
			notified.Add(1)
			return nil
		})
	}

	group.Wait()
	if n := int(notified.Load()); n > 0 && !c.WantsJSON() {
		c.Notef("fleet: notified %d of %s over SSH", n, phrase.CountWithNoun(len(machines), "machine", "machines"))
	}
}
