package machine

import (
	"context"
	"reflect"
	"strings"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
)

// watchMachines shows the list until the context ends. If the plane does not answer, watchMachines
// reports this once and tries again.
func watchMachines(ctx context.Context, c *command.Call, layout listLayout, fetch func(context.Context) (wire.Machines, error)) error {
	draw := newChangePrinter(c, layout)
	if !c.JSONLines && termtable.CanRedraw(c) {
		draw = func(list []wire.Machine) error { return termtable.Redraw(c, layout.grid(list)) }
	}
	return termtable.PollAndDraw(ctx, c, fetch, func(list wire.Machines) error {
		layout.sort(list.Machines)
		return draw(list.Machines)
	})
}

// newChangePrinter returns a function that prints each machine that has changed or left the list. The comparison
// ignores the time of the last check-in.
func newChangePrinter(c *command.Call, layout listLayout) func([]wire.Machine) error {
	before := map[string]wire.Machine{}
	return func(list []wire.Machine) error {
		now := make(map[string]wire.Machine, len(list))
		for _, m := range list {
			m.Schema = wire.SchemaMachine
			stable := m
			stable.LastCheck, stable.LastCheckAgeS = nil, nil
			if !layout.wide && !c.JSONLines {
				stable.Capacity, stable.Readiness.At = nil, nil // these fields are not printed, so ignore changes to them
			}

			if layout.columns == nil && !c.JSONLines {
				stable.Facts = nil
				stable.Releases = nil
			}

			now[m.ID] = stable
			if was, ok := before[m.ID]; ok && reflect.DeepEqual(was, stable) {
				continue
			}

			if err := printChangedMachine(c, layout, m); err != nil {
				return err
			}
		}

		left := make([]wire.Machine, 0)
		for id, m := range before {
			if _, ok := now[id]; !ok {
				left = append(left, m)
			}
		}

		planeclient.SortMachines(left)
		for _, m := range left {
			if err := printRemoved(c, m); err != nil {
				return err
			}
		}

		before = now
		return nil
	}
}

func printChangedMachine(c *command.Call, layout listLayout, m wire.Machine) error {
	if c.JSONLines {
		return c.PrintJSON(phrase.WithMachineRef(m.ID, m.Name, m))
	}

	fields := []string{phrase.MachineNameOrID(m.Name, m.ID), m.Presence, phrase.DescribeLifecycle(m.Lifecycle), m.Readiness.State}
	if layout.wide {
		fields = append(fields, columnTexts(layout.wideColumns, &m)...)
	}
	if layout.columns != nil {
		fields = columnTexts(layout.columns, &m)
	}

	_, err := c.Stdout.Printf("%s\n", printable.Verbatim(strings.Join(fields, "  ")))
	return err
}

func printRemoved(c *command.Call, m wire.Machine) error {
	if c.JSONLines {
		return c.PrintJSON(phrase.WithMachineRef(m.ID, m.Name, wire.MachineLeftEvent{Schema: wire.SchemaMachineLeft, ID: m.ID, Name: m.Name}))
	}
	_, err := c.Stdout.Printf("%s  is no longer in the list\n", phrase.MachineNameOrID(m.Name, m.ID))
	return err
}
