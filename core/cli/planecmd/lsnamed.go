package planecmd

import (
	"context"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

// listFilter validates the arguments of fleet ls, and builds a filter from the flags.
func listFilter(c *command.Call) (wire.MachineFilter, error) {
	f, err := fanout.Filter(c)
	if err == nil && len(c.Args) > 0 && f != (wire.MachineFilter{}) {
		return f, fault.Usagef("use MACHINE arguments or a selector, not both")
	}
	for _, word := range c.Args {
		if err := fanout.CheckWord(word); err != nil {
			return f, err
		}
	}
	return f, err
}

// namedMachines fetches the machines that are named as arguments to fleet ls.
type namedMachines struct {
	call     *command.Call
	plane    *planeclient.Client
	watching bool // set after the first successful fetch; from then on, a missing machine is not an error
}

func (n *namedMachines) fetch(ctx context.Context) (list wire.Machines, err error) {
	// Resolve all arguments but the first in one batch. The first needs its own request, because the response to a
	// batch lacks the PlaneTime and GateRefused fields. If the batch fails, each argument gets its own request.
	unique, _ := n.plane.Resolve(ctx, n.call.Args[1:])
	for i, word := range n.call.Args {
		if m, ok := unique[word]; ok && i > 0 {
			list.Machines = append(list.Machines, m)
			continue
		}
		found, err := n.plane.Machines(ctx, wire.MachineFilter{Match: word})
		switch {
		case err == nil && len(found.Machines) == 0:
			err = fanout.NoMachine(word, found.Similar)
		case found.More > 0:
			err = fault.New(fault.Usage, "ambiguous", "%q matches %d machines (limit %d per argument)", word, len(found.Machines)+found.More, len(found.Machines)).
				WithHint("use a longer prefix, or a selector")
		}
		if err != nil && (!n.watching || fault.Of(err).Exit != fault.NotFound) {
			return list, err
		}
		list.PlaneTime, list.GateRefused, list.Machines = found.PlaneTime, found.GateRefused, append(list.Machines, found.Machines...)
	}
	n.watching = true
	planeclient.SortMachines(list.Machines)
	list.Machines = slices.CompactFunc(list.Machines, func(a, b wire.Machine) bool { return a.ID == b.ID })
	return list, nil
}
