package batch

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/follow"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/view"
)

// tellWithin limits TellCancelled, because the machines of waiting orders are often asleep.
const tellWithin = 20 * time.Second

// TellCancelled tells the machines that SSH reaches of their cancelled orders. A cancel is otherwise only a note at the
// plane, which could still deliver the order (R48). A machine that cannot be told is no error.
func (o *Client) TellCancelled(ctx context.Context, orders []wire.OrderRecord) {
	c := o.Call
	orders = slices.DeleteFunc(slices.Clone(orders), func(r wire.OrderRecord) bool { return r.State != wire.OrderCancelled })
	machines, err := o.Machines(orders)
	if err != nil {
		operator.Verbosef(c, "cannot tell the machines: %v", err)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, tellWithin)
	defer cancel()
	links := follow.NewLinks(o.submitter.Via)
	defer links.Close()
	var group errgroup.Group
	group.SetLimit(fanout.DefaultParallel)
	var told atomic.Int64
	for i, m := range machines {
		if !links.Reaches(m) || ctx.Err() != nil {
			continue
		}
		group.Go(func() error {
			if err := links.Cancel(ctx, fanout.Alone(c, m), orders[i].ID); err != nil {
				operator.Verbosef(c, "cannot tell %s: %v", m.Label(), err)
				return nil
			}
			told.Add(1)
			return nil
		})
	}
	group.Wait()
	if n := int(told.Load()); n > 0 && !c.WantsJSON() {
		c.Notef("fleet: told %d of %s over SSH", n, view.Count(len(machines), "machine", "machines"))
	}
}
