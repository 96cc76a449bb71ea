package machine

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
)

// listLayout holds the sort order and the columns of fleet ls.
type listLayout struct {
	sortKey            sortKey // if nil, machines are sorted by name
	wide               bool
	wideColumns        []column                                   // what -o wide adds to the usual columns
	showLabels         bool                                       // adds the labels to the usual columns, however narrow the terminal is
	atTerminal         bool                                       // adds the releases and the labels to the usual columns
	columns            []column                                   // if nil, the table has its usual columns
	loadLinksByMachine func() (map[string]localstate.Link, error) // returns the links, keyed by machine ID; loads them once
}

func newListLayout(c *factory.Call, opts lsOptions) (listLayout, error) {
	layout := listLayout{sortKey: sortKeys[opts.sortBy], showLabels: opts.showLabels, atTerminal: command.IsTerminal(c.Stdout)}
	layout.loadLinksByMachine = sync.OnceValues(func() (map[string]localstate.Link, error) { return linksByMachine(c) })

	var err error
	if layout.columns, err = opts.columns(layout); err != nil {
		return listLayout{}, err
	}
	isBareList := len(layout.columns) == 1 && !opts.countBySet && !opts.csv()
	if c.Strict && isBareList {
		c.NoHeader = true // a loop would take the header for a machine
	}

	if layout.wide = opts.wide(); layout.wide {
		layout.wideColumns, err = layout.parseColumns("-o", wideColumnNames)
	}
	return layout, err
}

func linksByMachine(c *factory.Call) (map[string]localstate.Link, error) {
	p, err := c.Factory.Plane()
	if err != nil {
		return nil, err
	}
	links, err := p.Links().All()
	by := make(map[string]localstate.Link, len(links))
	for _, l := range links {
		by[l.MachineID] = l
	}
	return by, err
}

// link returns a machine's link, or a zero Link if the machine has none.
func (l listLayout) link(id string) localstate.Link {
	links, _ := l.loadLinksByMachine() // an error matters only for linkColumns, and parseColumns has reported it
	return links[id]
}

// sort orders the machines according to --sort, breaking ties by name.
func (l listLayout) sort(machines []wire.Machine) {
	sortByName(machines)
	if l.sortKey == nil {
		return
	}
	slices.SortStableFunc(machines, func(a, b wire.Machine) int { return cmp.Compare(l.sortKey(&b), l.sortKey(&a)) })
}

func sortByName(machines []wire.Machine) {
	slices.SortFunc(machines, func(a, b wire.Machine) int {
		return cmp.Or(nameset.CompareNatural(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
}

// naturallySortedGrid is grid for a part of a list that is in the plane's order, which has web-10 before web-2.
func (l listLayout) naturallySortedGrid(machines []wire.Machine) *termtable.Grid {
	if l.sortKey == nil {
		sortByName(machines)
	}
	return l.grid(machines)
}

func (l listLayout) grid(machines []wire.Machine) *termtable.Grid {
	if l.columns != nil {
		return columnGrid(l.columns, machines)
	}

	g := machineGrid(machines)
	extend := func(values func(wire.Machine) []string, head ...string) {
		g.Header = append(g.Header, head...)
		for i, m := range machines {
			for _, text := range values(m) {
				g.Rows[i] = append(g.Rows[i], termtable.Cell{Text: phrase.Sanitize(text)})
			}
		}
	}

	if l.wide {
		g.TruncatableColumns = nil
		g.SplitsWhenWide = true
		extend(func(m wire.Machine) []string { return columnTexts(l.wideColumns, &m) }, strings.Split(strings.ToUpper(wideColumnNames), ",")...)
	} else if l.showLabels {
		extend(func(m wire.Machine) []string { return []string{cmp.Or(phrase.FormatPairs(m.Labels), "-")} }, "LABELS")
	} else if l.atTerminal {
		extend(releaseAndLabelCells, "RELEASES", "LABELS")
		g.TruncateFirst = []int{len(g.Header) - 1, len(g.Header) - 2}
		g.OptionalColumns = slices.DeleteFunc([]int{len(g.Header) - 2, slices.Index(g.Header, "OWNER")},
			func(column int) bool { return isColumnWorthShowing(g, column) })
	}

	if hasDuplicateNames(machines) {
		extend(func(m wire.Machine) []string { return []string{m.ID[:min(len(m.ID), shortIDLength)]} }, "ID")
		if !l.wide {
			extend(func(m wire.Machine) []string { return []string{cmp.Or(l.link(m.ID).Account, "-")} }, "ACCOUNT")
		}
	}

	return g
}

// isColumnWorthShowing reports whether a column has a release, or several owners.
func isColumnWorthShowing(g *termtable.Grid, column int) bool {
	return slices.ContainsFunc(g.Rows, func(row []termtable.Cell) bool {
		if g.Header[column] == "OWNER" {
			return row[column].Text != g.Rows[0][column].Text
		}
		return row[column].Text != "-"
	})
}

func releaseAndLabelCells(m wire.Machine) []string {
	return []string{cmp.Or(formatReleaseVersions(&m), "-"), cmp.Or(phrase.FormatPairs(m.Labels), "-")}
}

// machineGrid returns the columns that every table of machines has.
func machineGrid(machines []wire.Machine) *termtable.Grid {
	g := &termtable.Grid{Header: []string{"NAME", "PRESENCE", "AGE", "LIFECYCLE", "READINESS", "OWNER"}, TruncatableColumns: []int{0, 4, 5}}
	for _, m := range machines {
		g.Add(
			termtable.Cell{Text: phrase.MachineNameOrID(m.Name, m.ID)},
			termtable.Cell{Text: m.Presence, Shade: termtable.ShadeOfState(m.Presence)},
			termtable.Cell{Text: phrase.AgeFromSeconds(m.LastCheckAgeS)},
			termtable.Cell{Text: cmp.Or(phrase.DescribeAdmission(m.Admission), phrase.DescribeLifecycle(m.Lifecycle)),
				Shade: termtable.ShadeOfState(m.Lifecycle.State)},
			readinessCell(m),
			termtable.Cell{Text: m.Owner},
		)
	}

	return g
}

// readinessCell does not call a machine ready while one of its health checks fails, or while it gets no orders as a clone.
func readinessCell(m wire.Machine) termtable.Cell {
	r := m.Readiness
	if r.State == wire.Ready && m.CloneSuspected {
		return termtable.Cell{Text: wire.ConcernClone, Shade: termtable.Bad}
	}
	if r.State == wire.Ready && r.FailsHealthCheck() {
		return termtable.Cell{Text: wire.CodeHealthFailing, Shade: termtable.Warning}
	}
	if r.State == wire.Ready && m.Presence == wire.Absent { // an old report must not look green
		return termtable.Cell{Text: phrase.DescribeReadiness(r)}
	}
	return termtable.Cell{Text: phrase.DescribeReadiness(r), Shade: termtable.ShadeOfState(r.State)}
}

// shortIDLength is the length of an abbreviated machine ID in a table. Such a prefix contains 40 random bits.
const shortIDLength = 10

// hasDuplicateNames reports whether any two machines have the same name, which is common for machines on the same host.
func hasDuplicateNames(machines []wire.Machine) bool {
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
