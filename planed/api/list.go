package api

import (
	"context"
	"errors"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// allMachinesSelection returns a selection of all machines at the present time.
func (a *API) allMachinesSelection() store.Selection {
	return store.Selection{Policy: a.CheckInPolicy, Now: a.Now()}
}

// listMachines handles GET /v1/machines. wire.MachineFilter describes the query.
func (a *API) listMachines(c *call) error {
	f, err := parseMachineFilter(c.r.URL.Query(), a.allMachinesSelection())
	if err != nil {
		return badRequestf("%s", err)
	}

	head := wire.Machines{Schema: wire.SchemaMachines, PlaneTime: wire.Time{Time: f.Now}, GateRefused: a.recentGateRefusals(), Machines: []wire.Machine{}}
	switch {
	case f.nameOrIDMatch != "":
		err := a.resolveMachineArg(c, f, &head)
		return c.respondOrFail(head, err)
	case f.limit > 0:
		return a.writeMachinePage(c, f, head)
	}

	return a.writeAllSortedByID(c, f.Selection, head)
}

// maxPageBytes limits the size of one page of a machine list, because the client holds the whole page in memory.
const maxPageBytes = 4 << 20

var errPageFull = errors.New("the page is full")

// writeMachinePage sends one page of machines, sorted by name.
func (a *API) writeMachinePage(c *call, f machineFilter, head wire.Machines) error {
	// This order of reads leaves no gap: a rename that FindMachines does not see is after auditHead, and one that it sees is in `renamed`.
	auditHead, err := a.Store.AuditHead(c.ctx())
	if err != nil {
		return err
	}

	keys, err := a.Store.FindMachines(c.ctx(), f.Selection, f.after, f.limit+1)
	if err != nil {
		return err
	}

	renamed, err := a.machinesRenamedAfter(c.ctx(), f.renamedAfter)
	if err != nil {
		return err
	}

	head.Paged = true
	head.RenamedAfter = auditHead.Seq
	epoch := a.Store.Epoch()
	return a.streamWithArrayWriter(c, head, func(l *arrayWriter) error {
		end := min(len(keys), f.limit)
		var m wire.Machine
		err := a.Store.ReadMachines(c.ctx(), f.Selection, keys[:end], func(r *machine.Row) error {
			if l.bytesWritten >= maxPageBytes {
				end = slices.IndexFunc(keys, func(p wire.MachineSortKey) bool { return p.ID == r.ID })
				return errPageFull
			}
			m = r.View(a.CheckInPolicy, epoch, f.Now)
			return l.add(&m)
		})
		if err != nil && !errors.Is(err, errPageFull) {
			return err
		}

		if end < len(keys) {
			l.nextCursor = keys[max(1, end)-1].String()
		}

		return a.Store.ReadMachines(c.ctx(), f.Selection, renamed, func(r *machine.Row) error {
			if f.after.Compare(wire.MachineSortKey{Name: r.Name, ID: r.ID}) < 0 { // it is on this page or a later one
				return nil
			}
			m = r.View(a.CheckInPolicy, epoch, f.Now)
			return l.add(&m)
		})
	})
}

// maxChangesBetweenPages limits how many audit entries one request searches for renames.
const maxChangesBetweenPages = 100_000

// machinesRenamedAfter returns the IDs of the machines that were renamed after an audit entry, or nothing if seq is 0.
func (a *API) machinesRenamedAfter(ctx context.Context, seq uint64) (renamed []wire.MachineSortKey, err error) {
	for next, hasMore := seq, seq > 0; hasMore; {
		log, err := a.Store.Audit(ctx, store.AuditFilter{AfterSeq: next, Limit: wire.MaxPageSize})
		if err != nil {
			return nil, err
		}

		for _, e := range log.Entries {
			next = e.Seq
			if e.Action == machine.ActionRename || e.Action == machine.ActionReadmit {
				renamed = append(renamed, wire.MachineSortKey{ID: strings.TrimPrefix(e.Subject, "machine:")})
			}
		}
		if log.Head.Seq > seq+maxChangesBetweenPages || len(renamed) > wire.MaxPageSize {
			return nil, conflictf("too much has changed since the previous page of machines; list them again")
		}
		hasMore = len(log.Entries) == wire.MaxPageSize
	}

	slices.SortFunc(renamed, compareByID)
	return slices.Compact(renamed), nil
}

// maxSortedIDs is the maximum number of machine IDs that one request may sort in memory.
const maxSortedIDs = 10_000

func compareByID(p, q wire.MachineSortKey) int { return strings.Compare(p.ID, q.ID) }

// writeAllSortedByID sends all selected machines in one answer, ordered by ID. If there are too many to sort, it scans
// all rows instead, since the store keeps them in ID order.
func (a *API) writeAllSortedByID(c *call, sel store.Selection, head wire.Machines) error {
	keys, err := a.Store.FindMachines(c.ctx(), sel, wire.MachineSortKey{}, maxSortedIDs)
	if err != nil {
		return err
	}

	return a.streamArray(c, head, func(add func(any) error) error {
		send := func(r *machine.Row) error {
			current, epoch := sel, a.Store.Epoch()
			if current.Now = a.Now(); !current.Matches(r, epoch) { // refresh the time: a list can take minutes
				return nil
			}
			return add(r.View(a.CheckInPolicy, epoch, current.Now))
		}

		if len(keys) == maxSortedIDs {
			return a.Store.EachMachine(c.ctx(), send)
		}

		slices.SortFunc(keys, compareByID)
		return a.Store.ReadMachines(c.ctx(), store.Selection{}, keys, send)
	})
}
