package host

import (
	"context"
	"time"

	"fleet.example/fleet/core/cli/follow"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/wire"
)

// removedWithin is how long fleet waits for agents to stop after their order to uninstall has succeeded.
const removedWithin = time.Minute

func (opts *uninstallOptions) order(wire.MachineAgent) (choreOrder, error) {
	if opts.acceptLostWork {
		return agentdOrder("uninstall", "--accept-lost-work"), nil
	}
	return agentdOrder("uninstall"), nil
}

// deleteUninstalled deletes the records of the machines that their orders have uninstalled, and names the others. A
// machine removes its agent only after its order has ended, and that can fail. fleet therefore also waits until the
// agent has stopped, because a deleted machine could not be reached again.
func deleteUninstalled(ctx context.Context, o *orderer, ordered []follow.Member) {
	c := o.env.call
	end := time.Now().Add(removedWithin)
	var left []string
	for _, m := range ordered {
		if m.Err != nil {
			continue
		}
		order, err := o.Client.Order(ctx, m.ID, m.Order.ID)
		if err == nil && order.Failed() {
			continue
		}
		if err != nil || order.State != wire.OrderDone || !awaitStop(ctx, o, m.ID, end) {
			left = append(left, m.Label())
			continue
		}
		if _, err := o.Client.Delete(ctx, m.ID); err != nil {
			c.Notef("%s: the agent has stopped, but the machine cannot be deleted: %s", m.Label(), fault.Of(err).Msg)
			continue
		}
		if _, err := o.Plane.RemoveLink(ctx, m.ID); err != nil {
			c.Notef("%s: cannot remove the link: %s", m.Label(), fault.Of(err).Msg)
		}
		c.Notef("%s: deleted at the plane", m.Label())
	}
	if len(left) > 0 {
		c.Notef("not deleted at the plane: %s; run fleet delete when they have stopped", view.Names(left))
	}
}

func awaitStop(ctx context.Context, o *orderer, id string, end time.Time) bool {
	for {
		m, err := o.Client.Machine(ctx, id)
		if err == nil && m.Lifecycle.State == wire.LifecycleStopped {
			return true
		}
		if time.Now().After(end) || !pause(ctx, 500*time.Millisecond) {
			return false
		}
	}
}
