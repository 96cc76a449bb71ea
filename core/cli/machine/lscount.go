package machine

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// maxGroupBytes limits the memory for the groups of --count-by.
const maxGroupBytes = 256 << 20

// machineCounter counts the machines that have the same values in some columns.
type machineCounter struct {
	columns     []column
	groups      map[string]*wire.MachineGroupCount // by the quoted values
	memoryBytes int                                // approximate size of the groups, in bytes
}

// printCounts prints the result of --count-by.
func printCounts(ctx context.Context, c *command.Call, columns []column, source machineSource) error {
	counter := &machineCounter{columns: columns, groups: map[string]*wire.MachineGroupCount{}}
	if err := eachListed(ctx, source, counter.add); err != nil {
		return err
	}

	counts := counter.result()
	switch {
	case c.WantsJSON():
		return c.PrintJSON(counts)
	case len(counts.Counts) == 0:
		c.Notef("no machines")
		return nil
	}

	return countGrid(columns, counts.Counts).Write(termtable.ScreenOf(c))
}

func (counter *machineCounter) add(m *wire.Machine) error {
	values := map[string]string{}
	var key []byte
	for _, c := range counter.columns {
		value := c.value(m)
		key = strconv.AppendQuote(key, value)
		if value != "" {
			values[c.name] = value
		}
	}

	group := counter.groups[string(key)]
	if group == nil {
		group = &wire.MachineGroupCount{ValuesByColumn: values}
		counter.groups[string(key)] = group
		counter.memoryBytes += 400 + 2*len(key)
	}

	group.Machines++
	if m.Presence == wire.Present {
		group.Present++
	}
	if counter.memoryBytes > maxGroupBytes {
		return fault.New(fault.Failure, wire.CodeTooLarge, "too many distinct values to count").
			WithHint("select fewer machines, or list the values with -o")
	}

	return nil
}

// result returns the groups. The largest comes first, and groups of one size are sorted by their values.
func (counter *machineCounter) result() wire.MachineGroupCounts {
	doc := wire.MachineGroupCounts{Schema: wire.SchemaCounts, Counts: []wire.MachineGroupCount{}}
	for _, c := range counter.columns {
		doc.ByColumns = append(doc.ByColumns, c.name)
	}
	for _, key := range slices.Sorted(maps.Keys(counter.groups)) {
		doc.Counts = append(doc.Counts, *counter.groups[key])
	}
	slices.SortStableFunc(doc.Counts, func(a, b wire.MachineGroupCount) int { return cmp.Compare(b.Machines, a.Machines) })
	return doc
}

func countGrid(columns []column, counts []wire.MachineGroupCount) *termtable.Grid {
	g := columnGrid(columns, nil)
	g.Header = append(g.Header, "MACHINES", "PRESENT")
	for _, group := range counts {
		var texts []string
		for _, c := range columns {
			texts = append(texts, sanitizeOrDash(group.ValuesByColumn[c.name]))
		}
		texts = append(texts, strconv.Itoa(group.Machines), strconv.Itoa(group.Present))
		g.Add(termtable.PlainCells(texts...)...)
	}
	return g
}
