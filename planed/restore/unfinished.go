package restore

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// UnfinishedOrder is an order that only the audit log knows. The log does not contain its command, so only its submitter can
// repeat it.
type UnfinishedOrder struct {
	Machine     string `json:"machine"`   // the machine's ID
	MachineName string `json:"name"`      // empty if the machine is newer than the backup
	Batch       string `json:"batch"`     // the ID of the order's batch
	Submitter   string `json:"submitter"` // the user who submitted the order
	Claimed     bool   `json:"claimed"`   // the machine received it, so it may have run
}

// trackUnfinishedOrder updates p.unfinishedOrders for an audit entry about a machine.
func (p *replay) trackUnfinishedOrder(e wire.AuditEntry, machine string) {
	key := subjectWithOrderID(e)
	switch {
	case e.Action == "order.submit" && e.Detail["kind"] != wire.RelaySubcommand:
		batch := cmp.Or(e.Detail["batch"], e.Detail["order"])
		p.unfinishedOrders[key] = &UnfinishedOrder{Machine: machine, Batch: batch, Submitter: e.Detail["submitter"]}
	case e.Action == "order.claim" && p.unfinishedOrders[key] != nil:
		p.unfinishedOrders[key].Claimed = true
	case e.Action == "order.end":
		delete(p.unfinishedOrders, key)
	}
}

// reportUnfinishedOrders adds the unfinished orders to the report, except for those of deleted machines.
func (p *replay) reportUnfinishedOrders(ctx context.Context) error {
	for _, key := range slices.Sorted(maps.Keys(p.unfinishedOrders)) {
		o := *p.unfinishedOrders[key]
		if f := p.machines[o.Machine]; f != nil && f.deleted {
			continue
		}

		r, err := p.st.Machine(ctx, o.Machine)
		if err := p.ignoreMissingMachine(err); err != nil {
			return err
		}
		if r != nil {
			o.MachineName = r.Name
		}
		p.report.UnfinishedOrders = append(p.report.UnfinishedOrders, o)
	}

	return nil
}
