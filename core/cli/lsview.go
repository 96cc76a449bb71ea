package cli

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

// listView holds the sort order and the columns of fleet ls. The zero value is the default.
type listView struct {
	room  func(*wire.Capacity) float64 // the machine with the highest value comes first; nil: sort by name
	wide  bool
	links map[string]operator.Link // by machine ID; only for the wide table
}

const sortKeys = "name, free-memory, free-disk, cpus or load"

// rooms maps each value of --sort to its listView.room function.
var rooms = map[string]func(*wire.Capacity) float64{
	"name":        nil,
	"free-memory": func(c *wire.Capacity) float64 { return float64(c.MemoryBytes) },
	"free-disk":   func(c *wire.Capacity) float64 { return float64(c.DiskBytes) },
	"cpus":        func(c *wire.Capacity) float64 { return float64(c.CPUs) },
	"load":        func(c *wire.Capacity) float64 { return -c.Load / float64(max(1, c.CPUs)) },
}

func listViewOf(c *command.Call) (listView, error) {
	room, known := rooms[c.String("sort")]
	v := listView{room: room, wide: c.String("output") == "wide"}
	switch {
	case !known:
		return v, fault.Usagef("--sort must be %s, not %q", sortKeys, c.String("sort"))
	case !v.wide && c.IsSet("output"):
		return v, fault.Usagef("-o must be wide, not %q", c.String("output")).WithHint("--json and --jsonl print JSON")
	case !v.wide:
		return v, nil
	case c.WantsJSON():
		return v, fault.Usagef("-o wide is a table, so it does not work with --json or --jsonl")
	}
	p, err := operator.CurrentPlane(c)
	if err != nil {
		return v, err
	}
	links, err := p.Links()
	v.links = make(map[string]operator.Link, len(links))
	for _, l := range links {
		v.links[l.Machine] = l
	}
	return v, err
}

// sort puts machines without a capacity last. Equal machines are sorted by name.
func (v listView) sort(machines []wire.Machine) {
	planeclient.SortMachines(machines)
	if v.room == nil {
		return
	}
	room := func(c *wire.Capacity) float64 {
		if c == nil {
			return math.Inf(-1)
		}
		return v.room(c)
	}
	slices.SortStableFunc(machines, func(a, b wire.Machine) int { return cmp.Compare(room(b.Capacity), room(a.Capacity)) })
}

func (v listView) grid(machines []wire.Machine) *grid {
	g := machineGrid(machines)
	if !v.wide {
		return g
	}
	wide := &grid{head: append(g.head, "CPUS", "LOAD", "FREE-MEMORY", "FREE-DISK", "SESSIONS", "ORDERS", "VERSION", "ACCOUNT", "HOST", "LABELS")}
	for i, m := range machines {
		wide.add(append(g.rows[i], words(v.wideColumns(m)...)...)...)
	}
	return wide
}

// wideColumns returns the values that -o wide adds. An unknown value is "-".
func (v listView) wideColumns(m wire.Machine) []string {
	out := make([]string, 6)
	if c := m.Capacity; c != nil {
		out = []string{strconv.Itoa(c.CPUs), fmt.Sprintf("%.1f", c.Load), byteSize(c.MemoryBytes), byteSize(c.DiskBytes), strconv.Itoa(c.Sessions), strconv.Itoa(c.Orders)}
	}
	link := v.links[m.ID]
	out = append(out, m.Agent.Version, link.Account, link.Host, pairs(m.Labels))
	for i := range out {
		out[i] = cmp.Or(out[i], "-")
	}
	return out
}
