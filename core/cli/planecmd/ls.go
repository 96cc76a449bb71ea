package planecmd

import (
	"bytes"
	"context"
	"reflect"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

const lsArgs = "[MACHINE…]"

func lsCommand() *command.Command {
	return &command.Command{Name: "ls", Mux: command.Mux{Begins: command.BeginsWithOutput, Only: func(c *command.Call) bool { return !c.Bool("watch") }},
		Args: lsArgs, Max: -1, Summary: "list the machines that the plane knows",
		Help: `PRESENCE says whether the plane has heard from the machine recently. LIFECYCLE says whether
its agent runs. READINESS says whether something blocks work.

A stopped agent has a reason: person (fleet stop), signal (a shutdown, a reboot, a logout or kill),
update, restart, handoff (a restart as another version) or revoked (the plane reported a deletion).

-o wide adds the rounded capacity from the last check, the agent's version, the account and host of
your link, and the labels. --sort puts the machine with the most room first, or with age, the
one that has been silent for the longest time.

MACHINE lists all machines with this ID or name, or else with this prefix. If machines share a name,
the table adds the start of each ID, which works as MACHINE, and the account of your link.`,
		Flags: append(append(command.JSONFlags(true), fanout.SelectFlags()...),
			command.String(nil, "output", "", "`FORMAT` of the table: wide adds more columns").Alias("o"),
			command.String(nil, "sort", "name", "sort by `KEY`: "+sortNames),
			command.Bool(nil, "watch", "keep the list up to date; with --jsonl, print each change").Alias("w")),
		Run: func(ctx context.Context, c *command.Call) error {
			f, err := listFilter(c)
			if err != nil {
				return err
			}
			if c.Bool("watch") && c.JSON {
				return fault.Usagef("--watch does not end, so it cannot print one JSON document").WithHint("use --jsonl")
			}
			lv, err := listViewOf(c)
			if err != nil {
				return err
			}
			return ask.OnPlane(c, func(p *planeclient.Client) error {
				fetch := func(ctx context.Context) (wire.Machines, error) { return p.Machines(ctx, f) }
				if len(c.Args) > 0 {
					fetch = (&namedMachines{call: c, plane: p}).fetch
				}
				if c.Bool("watch") {
					return WatchMachines(ctx, c, lv, fetch)
				}
				return printMachines(c, lv, func(each func(wire.Machines, int) error) error {
					if len(c.Args) == 0 {
						return p.EachPage(ctx, f, each)
					}
					list, err := fetch(ctx)
					if err != nil {
						return err
					}
					return each(list, 0) // the whole list is in memory already
				})
			})
		}}
}

// noteRefused reports how many requests the plane has refused because their gate token was wrong. This
// explains why some running machines may be listed as absent.
func noteRefused(c *command.Call, list wire.Machines) {
	if g := list.GateRefused; g != nil {
		c.Notef("%[1]s refused because of a wrong gate token (counted since %[2]s); machines with a wrong token are listed as absent", view.Count(int(g.Requests), "request was", "requests were"), g.Since)
	}
}

// printMachines prints a machine list page by page, as the pages arrive.
func printMachines(c *command.Call, lv ListView, pages func(each func(page wire.Machines, memory int) error) error) error {
	out := view.NewLongList(c, lv.grid)
	sorter := &ListSorter{Lv: lv, Dir: c.Getenv("TMPDIR")}
	defer sorter.Close()
	add := out.Add
	if lv.Key != nil {
		add = func(m *wire.Machine, _ int) error { return sorter.Add(m) }
	}
	err := pages(func(page wire.Machines, memory int) error {
		if out.Head == nil {
			noteRefused(c, page)
			out.Head = wire.Machines{Schema: wire.SchemaMachines, PlaneTime: page.PlaneTime, GateRefused: page.GateRefused, Machines: []wire.Machine{}}
		}
		for i := range page.Machines {
			if c.JSONLines {
				page.Machines[i].Schema = wire.SchemaMachine
			}
			if err := add(&page.Machines[i], memory/len(page.Machines)); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		err = sorter.Each(out.Add)
	}
	return out.End(err, "no machines")
}

func MachineGrid(machines []wire.Machine) *view.Grid {
	g := &view.Grid{Head: []string{"NAME", "PRESENCE", "AGE", "LIFECYCLE", "READINESS", "OWNER"}, Flex: []int{0, 4, 5}}
	for _, m := range machines {
		g.Add(view.Cell{Text: view.MachineName(m.Name, m.ID)}, view.Cell{Text: m.Presence, Shade: view.ShadeOf(m.Presence)}, view.Cell{Text: view.Age(m.LastCheckAgeS)},
			view.Cell{Text: view.LifecycleWords(m.Lifecycle), Shade: view.ShadeOf(m.Lifecycle.State)}, view.Cell{Text: view.ReadinessWords(m.Readiness), Shade: view.ShadeOf(m.Readiness.State)}, view.Cell{Text: m.Owner})
	}
	return g
}

// WatchMachines shows the list until the context ends. If the plane does not answer, watchMachines
// reports this once and tries again.
func WatchMachines(ctx context.Context, c *command.Call, lv ListView, fetch func(context.Context) (wire.Machines, error)) error {
	list, err := fetch(ctx)
	if err != nil {
		return err
	}
	draw := watchLines(c, lv)
	if !c.JSONLines && command.IsTerminal(c.Stdout) && c.Getenv("TERM") != "dumb" {
		draw = watchScreen(c, lv)
	}
	lost := false
	for {
		f := fault.Of(err)
		switch {
		case err == nil:
			lost = false
			lv.Sort(list.Machines)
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
func watchScreen(c *command.Call, lv ListView) func([]wire.Machine) error {
	return func(list []wire.Machine) error {
		var b bytes.Buffer
		s := view.ScreenOf(c)
		s.W = &b
		b.WriteString("\x1b[H\x1b[2J")
		if err := lv.grid(list).Write(s); err != nil {
			return err
		}
		_, err := c.Stdout.Raw().Write(b.Bytes())
		return err
	}
}

// watchLines returns a function that prints each machine that has changed or left the list. The comparison
// ignores the time of the last check.
func watchLines(c *command.Call, lv ListView) func([]wire.Machine) error {
	before := map[string]wire.Machine{}
	return func(list []wire.Machine) error {
		now := make(map[string]wire.Machine, len(list))
		for _, m := range list {
			m.Schema = wire.SchemaMachine
			still := m
			still.LastCheck, still.LastCheckAgeS = nil, nil
			if !lv.wide && !c.JSONLines {
				still.Capacity, still.Readiness.At = nil, nil // these fields are not printed, so ignore changes to them
			}
			now[m.ID] = still
			if was, ok := before[m.ID]; ok && reflect.DeepEqual(was, still) {
				continue
			}
			if err := printChange(c, lv, m); err != nil {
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

func printChange(c *command.Call, lv ListView, m wire.Machine) error {
	if c.JSONLines {
		return c.Print(m)
	}
	line := []string{view.MachineName(m.Name, m.ID), m.Presence, view.LifecycleWords(m.Lifecycle), m.Readiness.State}
	if lv.wide {
		line = append(line, lv.wideColumns(m)...)
	}
	_, err := c.Stdout.Printf("%s\n", strings.Join(line, "  "))
	return err
}

func printLeft(c *command.Call, m wire.Machine) error {
	if c.JSONLines {
		return c.Print(wire.MachineLeft{Schema: wire.SchemaMachineLeft, ID: m.ID, Name: m.Name})
	}
	_, err := c.Stdout.Printf("%s  is no longer in the list\n", view.MachineName(m.Name, m.ID))
	return err
}
