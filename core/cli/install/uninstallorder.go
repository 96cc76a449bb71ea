package install

import (
	"cmp"
	"context"
	"sync"
	"time"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
)

// uninstallTimeout is how long fleet waits for agents to stop after their order to uninstall has succeeded.
const uninstallTimeout = time.Minute

// slowUninstallThreshold is how long fleet waits before it says why.
const slowUninstallThreshold = 5 * time.Second

func (u uninstall) AsOrder(wire.MachineAgent) (agentmaint.Order, error) {
	removesSyncedKeys := u.teamKeys == install.RemoveKeysIfSafe && u.teamSyncsKeys
	if u.teamKeys == install.RemoveKeys || removesSyncedKeys {
		return agentmaint.Order{}, fault.New(fault.Refused, "not_confirmed",
			"nothing was removed: the machine is not reachable over SSH, and an order cannot remove the team's keys from authorized_keys").
			WithHint(install.KeepKeysHint)
	}
	if u.acceptLostWork {
		return agentmaint.AgentdOrder("uninstall", "--accept-lost-work"), nil
	}
	return agentmaint.AgentdOrder("uninstall"), nil
}

// FinishAfterOrders deletes the records of the machines that their orders have uninstalled. It fails if a record stays
// although the order has not failed. A machine removes its agent only after its order has ended, and that can fail.
// fleet therefore also waits until the agent says that it is being uninstalled, because a deleted machine could not be
// reached again.
func (uninstall) FinishAfterOrders(ctx context.Context, o *batch.Client, ordered []batch.Target) error {
	end := time.Now().Add(uninstallTimeout)
	explainWait := sync.OnceFunc(func() { o.Progress.Notef("waiting up to a minute for the agents to confirm the uninstall") })
	var left []string

	var failure error
	for _, m := range ordered {
		if m.Err != nil {
			continue
		}

		order, err := o.VerifyingClient.Order(ctx, m.ID, m.Order.ID)
		if err == nil && order.Failed() {
			continue
		}
		if err != nil || order.State != wire.OrderDone || !awaitUninstall(ctx, o.Client, m.ID, end, explainWait) {
			left = append(left, m.DisplayName())
			continue
		}

		if _, err := o.Client.Delete(ctx, m.ID); err != nil {
			o.Progress.Notef("%s: the agent is uninstalled, but the machine cannot be deleted: %s", m.DisplayName(), fault.Of(err).Msg)
			f := fault.Of(err)
			failure = fault.New(f.ExitStatus, f.Code, "the credential of %s is still valid", m.DisplayName()).WithHint("fleet delete %s", m.ID)
			continue
		}

		if err := o.Plane.MachineKeys().ForgetDeletedMachines(ctx, m.ID); err != nil {
			o.Progress.Notef("%s: cannot remove the link: %s", m.DisplayName(), fault.Of(err).Msg)
		}
		o.Progress.Notef("%s: deleted at the plane", m.DisplayName())
	}

	if len(left) > 0 {
		o.Progress.Notef("not deleted at the plane: %s", phrase.JoinNamesTruncated(left))
		failure = cmp.Or[error](failure, fault.New(fault.NotYet, "not_yet", "some agents have not confirmed the uninstall").
			WithHint("if an agent still checks in, its removal failed, and fleet logs shows why; run fleet delete only once you know that it is gone"))
	}

	return failure
}

// awaitUninstall waits until the agent has stopped, and reports whether an uninstall was the reason. It calls
// explainWait() if that takes longer than usual.
func awaitUninstall(ctx context.Context, client *planeclient.Client, id string, end time.Time, explainWait func()) bool {
	for {
		m, err := client.Machine(ctx, id)
		if err == nil && m.Lifecycle.State == wire.LifecycleStopped {
			return m.Lifecycle.Reason != nil && *m.Lifecycle.Reason == wire.ReasonUninstall
		}
		if waited := uninstallTimeout - time.Until(end); waited > slowUninstallThreshold {
			explainWait()
		}
		if time.Now().After(end) || !backoff.Sleep(ctx, 500*time.Millisecond) {
			return false
		}
	}
}
