package cli

import (
	"bytes"
	"context"
	"fmt"
	"reflect"
	"strings"
	"time"

	ufcli "github.com/urfave/cli/v2"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

func lsCommand() *command.Command {
	return &command.Command{Name: "ls", Group: groupMachine, Summary: "list the machines that the plane knows",
		Help: `PRESENCE says whether the plane has heard from the machine recently. LIFECYCLE says whether
its agent runs. READINESS says whether something blocks work.

A stopped agent has a reason: person (fleet stop), signal (a shutdown, a reboot, a logout or kill),
update, restart, handoff (a restart as another version) or revoked (the plane reported a deletion).

-o wide adds the rounded capacity from the last check, the agent's version, the account and host of
your link, and the labels. --sort puts the machine with the most room first.`,
		Flags: append(append(command.JSONFlags(true), fanout.SelectFlags()...),
			&ufcli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT` of the table: wide adds more columns"},
			&ufcli.StringFlag{Name: "sort", Value: "name", Usage: "sort by `KEY`: " + sortKeys},
			&ufcli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "keep the list up to date; with --jsonl, print each change"}),
		Run: func(ctx context.Context, c *command.Call) error {
			f, err := fanout.Filter(c)
			if err != nil {
				return err
			}
			if c.Bool("watch") && c.Bool("json") {
				return fault.Usagef("--watch does not end, so it cannot print one JSON document").WithHint("use --jsonl")
			}
			view, err := listViewOf(c)
			if err != nil {
				return err
			}
			return onPlane(c, func(p *planeclient.Client) error {
				if c.Bool("watch") {
					return watchMachines(ctx, c, view, func(ctx context.Context) (wire.Machines, error) { return p.Machines(ctx, f) })
				}
				if c.Bool("jsonl") && view.room == nil {
					return streamMachines(ctx, c, p, f)
				}
				list, err := p.Machines(ctx, f)
				if err != nil {
					return err
				}
				noteRefused(c, list)
				view.sort(list.Machines)
				return printMachines(c, view, list)
			})
		}}
}

// noteRefused tells the person how many requests with a wrong gate token the plane has refused.
// Machines that send such requests look absent.
func noteRefused(c *command.Call, list wire.Machines) {
	if g := list.GateRefused; g != nil {
		c.Notef("since %[2]s, %[1]s refused because of a wrong gate token; machines that send it look absent", many(int(g.Requests), "request was", "requests were"), g.Since)
	}
}

// sortMemory limits the memory for machines that ls --jsonl sorts by name, in bytes. This is enough
// for about 100,000 machines.
const sortMemory = 256 << 20

// streamMachines prints one line for each machine, sorted by name. If there are too many machines to
// sort, it prints them in the order of the plane.
func streamMachines(ctx context.Context, c *command.Call, p *planeclient.Client, f wire.MachineFilter) error {
	var held []wire.Machine
	room := sortMemory
	flush := func() error {
		planeclient.SortMachines(held)
		for _, m := range held {
			if err := printMachine(c, m); err != nil {
				return err
			}
		}
		held = nil
		return nil
	}
	list, err := p.EachMachine(ctx, f, func(m wire.Machine, memory int) error {
		if room <= 0 {
			return printMachine(c, m)
		}
		held = append(held, m)
		if room -= memory; room <= 0 {
			return flush()
		}
		return nil
	})
	if err != nil {
		return err
	}
	noteRefused(c, list)
	return flush()
}

func printMachine(c *command.Call, m wire.Machine) error {
	m.Schema = wire.SchemaMachine
	return c.Print(m)
}

func printMachines(c *command.Call, view listView, list wire.Machines) error {
	switch {
	case c.Bool("jsonl"):
		for _, m := range list.Machines {
			if err := printMachine(c, m); err != nil {
				return err
			}
		}
		return nil
	case c.Bool("json"):
		if list.Machines == nil {
			list.Machines = []wire.Machine{}
		}
		list.Schema = wire.SchemaMachines
		return c.Print(list)
	case len(list.Machines) == 0:
		c.Notef("no machines")
		return nil
	}
	return view.grid(list.Machines).write(screenOf(c))
}

func machineGrid(machines []wire.Machine) *grid {
	g := &grid{head: []string{"NAME", "PRESENCE", "AGE", "LIFECYCLE", "READINESS", "OWNER"}, flex: []int{0, 4, 5}}
	for _, m := range machines {
		g.add(cell{text: shown(m.Name, m.ID)}, cell{m.Presence, shadeOf(m.Presence)}, cell{text: ageOf(m.LastCheckAgeS)},
			cell{lifecycleWords(m.Lifecycle), shadeOf(m.Lifecycle.State)}, cell{readinessWords(m.Readiness), shadeOf(m.Readiness.State)}, cell{text: m.Owner})
	}
	return g
}

// lifecycleWords returns the state of an agent, and the reason if the agent is stopped.
func lifecycleWords(l wire.MachineLifecycle) string {
	if l.State == wire.LifecycleStopped && l.Reason != nil {
		return l.State + " (" + *l.Reason + ")"
	}
	return l.State
}

// readinessWords returns the state, or the blockers of a blocked machine.
func readinessWords(r wire.MachineReadiness) string {
	if r.State == wire.Blocked && len(r.Blockers) > 0 {
		return blockerWord(r.Blockers)
	}
	return r.State
}

// blockerWord returns the first blocker and the number of others.
func blockerWord(b []wire.Blocker) string {
	n, first := 0, ""
	for _, x := range b {
		if x.Severity == wire.SeverityWarn {
			continue
		}
		if n++; first == "" {
			first = x.Code
		}
	}
	if n > 1 {
		return fmt.Sprintf("%s +%d", first, n-1)
	}
	return first
}

// watchMachines shows the list until the context ends. If the plane does not answer, watchMachines
// reports this once and tries again.
func watchMachines(ctx context.Context, c *command.Call, view listView, fetch func(context.Context) (wire.Machines, error)) error {
	list, err := fetch(ctx)
	if err != nil {
		return err
	}
	draw := watchLines(c, view)
	if !c.Bool("jsonl") && command.IsTerminal(c.Stdout) && c.Getenv("TERM") != "dumb" {
		draw = watchScreen(c, view)
	}
	lost := false
	for {
		f := fault.Of(err)
		switch {
		case err == nil:
			lost = false
			view.sort(list.Machines)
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
		case <-time.After(watchEvery):
		}
		list, err = fetch(ctx)
	}
}

// watchScreen returns a function that replaces the list on the screen.
func watchScreen(c *command.Call, view listView) func([]wire.Machine) error {
	return func(list []wire.Machine) error {
		var b bytes.Buffer
		s := screenOf(c)
		s.w = &b
		b.WriteString("\x1b[H\x1b[2J")
		if err := view.grid(list).write(s); err != nil {
			return err
		}
		_, err := c.Stdout.Raw().Write(b.Bytes())
		return err
	}
}

// watchLines returns a function that prints each machine that changed or is no longer in the list.
// The time of the last check does not count as a change.
func watchLines(c *command.Call, view listView) func([]wire.Machine) error {
	before := map[string]wire.Machine{}
	return func(list []wire.Machine) error {
		now := make(map[string]wire.Machine, len(list))
		for _, m := range list {
			m.Schema = wire.SchemaMachine
			still := m
			still.LastCheck, still.LastCheckAgeS = nil, nil
			if !view.wide && !c.Bool("jsonl") {
				still.Capacity, still.Readiness.At = nil, nil // the line would be the same as before
			}
			now[m.ID] = still
			if was, ok := before[m.ID]; ok && reflect.DeepEqual(was, still) {
				continue
			}
			if err := printChange(c, view, m); err != nil {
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

func printChange(c *command.Call, view listView, m wire.Machine) error {
	if c.Bool("jsonl") {
		return c.Print(m)
	}
	line := []string{shown(m.Name, m.ID), m.Presence, lifecycleWords(m.Lifecycle), m.Readiness.State}
	if view.wide {
		line = append(line, view.wideColumns(m)...)
	}
	_, err := c.Stdout.Printf("%s\n", strings.Join(line, "  "))
	return err
}

func printLeft(c *command.Call, m wire.Machine) error {
	if c.Bool("jsonl") {
		return c.Print(wire.MachineLeft{Schema: wire.SchemaMachineLeft, ID: m.ID, Name: m.Name})
	}
	_, err := c.Stdout.Printf("%s  is no longer in the list\n", shown(m.Name, m.ID))
	return err
}
