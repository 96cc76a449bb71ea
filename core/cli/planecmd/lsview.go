package planecmd

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"sync"

	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
)

// ListView holds the sort order and the columns of fleet ls.
type ListView struct {
	Key   func(*wire.Machine) float64 // the sort key, highest first; if nil, machines are sorted by name
	wide  bool
	links func() (map[string]operator.Link, error) // returns the links, keyed by machine ID; loads them once
}

const sortNames = "name, age, free-memory, free-disk, cpus or load"

// SortKeys maps each --sort value to a function that computes a machine's sort key.
var SortKeys = map[string]func(*wire.Machine) float64{
	"name":        nil,
	"age":         byAge,
	"free-memory": byCapacity(func(c *wire.Capacity) float64 { return float64(c.MemoryBytes) }),
	"free-disk":   byCapacity(func(c *wire.Capacity) float64 { return float64(c.DiskBytes) }),
	"cpus":        byCapacity(func(c *wire.Capacity) float64 { return float64(c.CPUs) }),
	"load":        byCapacity(func(c *wire.Capacity) float64 { return -c.Load / float64(max(1, c.CPUs)) }),
}

// byAge puts the oldest check first. It uses the time of the check rather than its age, because each page of a long
// list computes the ages at a different moment. A machine that has never checked comes last.
func byAge(m *wire.Machine) float64 {
	if m.LastCheck == nil {
		return math.Inf(-1)
	}
	return -float64(m.LastCheck.UnixMilli())
}

// byCapacity puts the machine with the most room first. A machine with unknown capacity comes last.
func byCapacity(room func(*wire.Capacity) float64) func(*wire.Machine) float64 {
	return func(m *wire.Machine) float64 {
		if m.Capacity == nil {
			return math.Inf(-1)
		}
		return room(m.Capacity)
	}
}

func listViewOf(c *command.Call) (ListView, error) {
	key, known := SortKeys[c.String("sort")]
	v := ListView{Key: key, wide: c.String("output") == "wide"}
	v.links = sync.OnceValues(func() (map[string]operator.Link, error) { return linksByMachine(c) })
	switch {
	case !known:
		return v, fault.Usagef("--sort must be %s, not %q", sortNames, c.String("sort"))
	case !v.wide && c.IsSet("output"):
		return v, fault.Usagef("-o must be wide, not %q", c.String("output")).WithHint("--json and --jsonl print JSON")
	case !v.wide:
		return v, nil
	case c.WantsJSON():
		return v, fault.Usagef("-o wide prints a table, so it does not work with --json or --jsonl")
	}
	_, err := v.links()
	return v, err
}

func linksByMachine(c *command.Call) (map[string]operator.Link, error) {
	p, err := operator.CurrentPlane(c)
	if err != nil {
		return nil, err
	}
	links, err := p.Links()
	by := make(map[string]operator.Link, len(links))
	for _, l := range links {
		by[l.Machine] = l
	}
	return by, err
}

// link returns a machine's link, or a zero Link if the machine has none.
func (v ListView) link(id string) operator.Link {
	links, _ := v.links() // an error matters only for -o wide, where listViewOf has already reported it
	return links[id]
}

// Sort orders the machines according to --sort, breaking ties by name.
func (v ListView) Sort(machines []wire.Machine) {
	planeclient.SortMachines(machines)
	if v.Key == nil {
		return
	}
	slices.SortStableFunc(machines, func(a, b wire.Machine) int { return cmp.Compare(v.Key(&b), v.Key(&a)) })
}

func (v ListView) grid(machines []wire.Machine) *view.Grid {
	g := MachineGrid(machines)
	extend := func(values func(wire.Machine) []string, head ...string) {
		g.Head = append(g.Head, head...)
		for i, m := range machines {
			for _, text := range values(m) {
				g.Rows[i] = append(g.Rows[i], view.Cell{Text: view.Clean(text)})
			}
		}
	}
	if v.wide {
		g.Flex = nil
		extend(v.wideColumns, "CPUS", "LOAD", "FREE-MEMORY", "FREE-DISK", "SESSIONS", "ORDERS", "VERSION", "ACCOUNT", "HOST", "LABELS")
	}
	if shareName(machines) {
		extend(func(m wire.Machine) []string { return []string{m.ID[:min(len(m.ID), shortID)]} }, "ID")
		if !v.wide {
			extend(func(m wire.Machine) []string { return []string{cmp.Or(v.link(m.ID).Account, "-")} }, "ACCOUNT")
		}
	}
	return g
}

// shortID is the length of an abbreviated machine ID in a table. Such a prefix contains 40 random bits.
const shortID = 10

// shareName reports whether any two machines have the same name, which is common for machines on the same host.
func shareName(machines []wire.Machine) bool {
	seen := make(map[string]bool, len(machines))
	for i := range machines {
		name := machines[i].Name
		if seen[name] {
			return true
		}
		seen[name] = name != ""
	}
	return false
}

// wideColumns returns the values that -o wide adds. An unknown value is "-".
func (v ListView) wideColumns(m wire.Machine) []string {
	out := make([]string, 6)
	if c := m.Capacity; c != nil {
		out = []string{strconv.Itoa(c.CPUs), fmt.Sprintf("%.1f", c.Load), printable.Size(c.MemoryBytes), printable.Size(c.DiskBytes), strconv.Itoa(c.Sessions), strconv.Itoa(c.Orders)}
	}
	link := v.link(m.ID)
	out = append(out, m.Agent.Version, link.Account, link.Host, view.Pairs(m.Labels))
	for i := range out {
		out[i] = cmp.Or(out[i], "-")
	}
	return out
}
