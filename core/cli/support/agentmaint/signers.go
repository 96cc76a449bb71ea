package agentmaint

import (
	"context"
	"errors"
	"strconv"
	"time"

	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
)

// NewChangeTimestampFlag returns the --number flag, a timestamp that lets agentd order changes to its signers, so that a delayed
// order cannot undo a later removal (R37).
func NewChangeTimestampFlag() string {
	return batch.ChangeTimestampFlag + strconv.FormatInt(time.Now().UnixMilli(), 10)
}

// AgentTooOld is tooold.Agent for a linked machine. Its hint has the ID, because the link's name can be outdated.
func AgentTooOld(link localstate.Link, what string) error {
	return tooold.Agent(link.MachineName, what).WithHint("fleet update %s", link.MachineID)
}

// ReportedSigners returns what the machines last told the plane about their signers, by ID.
func ReportedSigners(ctx context.Context, c *factory.Call, ids []string) (map[string]wire.MachineSigners, error) {
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return nil, err
	}
	return client.ReportedSigners(ctx, ids)
}

// CountMissingSigners returns how many of the keys passed to install.Env.RemoveSigners the machine did not have. The other
// keys were removed despite the error. For any other error, it returns 0.
func CountMissingSigners(err error) int {
	if missing, ok := errors.AsType[*install.NotSignersError](err); ok {
		return len(missing.MissingFingerprints)
	}
	return 0
}

// RemoveSignersOrder returns the order that removes the keys from one machine. If the agent supports it, the order is a repair, so
// that it does not wait behind orders signed with those keys. It succeeds even if the machine did not have a key.
func RemoveSignersOrder(agent wire.MachineAgent, changeTimestampFlag string, fingerprints []string) Order {
	order := ShellOrder(install.RemoveSignersOrder, append([]string{changeTimestampFlag}, fingerprints...)...)
	order.BatchKind = wire.KindSigners
	order.IsRepair = SupportsMaintenanceOrders(agent)
	order.InTurn = false
	order.Lifetime = wire.MaxOrderLifetime
	return order
}
