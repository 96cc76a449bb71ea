package planecmd

import (
	"bytes"
	"context"
	"reflect"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

// watchMachines shows the list until the context ends. If the plane does not answer, watchMachines
// reports this once and tries again.
func watchMachines(ctx context.Context, c *command.Call, layout listLayout, fetch func(context.Context) (wire.Machines, error)) error {
	list, err := fetch(ctx)
	if err != nil {
		return err
	}
	draw := watchLines(c, layout)
	if !c.JSONLines && command.IsTerminal(c.Stdout) && c.Getenv("TERM") != "dumb" {
		draw = watchScreen(c, layout)
	}
	lost := false
	for {
		f := fault.Of(err)
		switch {
		case err == nil:
			lost = false
			layout.sort(list.Machines)
			if err := draw(list.Machines); err != nil {
				return err
			}
		case f.Exit != fault.Unreachable:
			return err
		case !lost:
			lost = true
			c.Notef("fleet: %s; trying again", f.Msg)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(view.WatchInterval):
		}
		list, err = fetch(ctx)
	}
}

// watchScreen returns a function that replaces the list on the screen.
func watchScreen(c *command.Call, layout listLayout) func([]wire.Machine) error {
	return func(list []wire.Machine) error {
		var b bytes.Buffer
		s := view.ScreenOf(c)
		s.W = &b
		b.WriteString("\x1b[H\x1b[2J")
		if err := layout.grid(list).Write(s); err != nil {
			return err
		}
		_, err := c.Stdout.Raw().Write(b.Bytes())
		return err
	}
}

// watchLines returns a function that prints each machine that has changed or left the list. The comparison
// ignores the time of the last check.
func watchLines(c *command.Call, layout listLayout) func([]wire.Machine) error {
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
			now[m.ID] = stable
			if was, ok := before[m.ID]; ok && reflect.DeepEqual(was, stable) {
				continue
			}
			if err := printChange(c, layout, m); err != nil {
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
			if err := printLeft(c, m); err != nil {
				return err
			}
		}
		before = now
		return nil
	}
}

func printChange(c *command.Call, layout listLayout, m wire.Machine) error {
	if c.JSONLines {
		return c.Print(m)
	}
	fields := []string{view.MachineName(m.Name, m.ID), m.Presence, view.LifecycleWords(m.Lifecycle), m.Readiness.State}
	if layout.wide {
		fields = append(fields, layout.wideColumns(m)...)
	}
	_, err := c.Stdout.Printf("%s\n", strings.Join(fields, "  "))
	return err
}

func printLeft(c *command.Call, m wire.Machine) error {
	if c.JSONLines {
		return c.Print(wire.MachineLeft{Schema: wire.SchemaMachineLeft, ID: m.ID, Name: m.Name})
	}
	_, err := c.Stdout.Printf("%s  is no longer in the list\n", view.MachineName(m.Name, m.ID))
	return err
}
