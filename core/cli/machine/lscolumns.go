package machine

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

// column is a column that a person chose with -o or --count-by.
type column struct {
	name  string
	value func(*wire.Machine) string // returns "" if the machine has no value
}

// plainColumns holds every column except linkColumns, label.KEY, fact.KEY, release.NAME and plugin.KIND-NAME.
var plainColumns = map[string]func(*wire.Machine) string{
	"name":      func(m *wire.Machine) string { return phrase.MachineNameOrID(m.Name, m.ID) },
	"id":        func(m *wire.Machine) string { return m.ID },
	"presence":  func(m *wire.Machine) string { return m.Presence },
	"age":       func(m *wire.Machine) string { return phrase.AgeFromSeconds(m.LastCheckAgeS) },
	"lifecycle": func(m *wire.Machine) string { return m.Lifecycle.State },
	"readiness": func(m *wire.Machine) string { return m.Readiness.State },
	"owner":     func(m *wire.Machine) string { return m.Owner },
	"version":   func(m *wire.Machine) string { return m.Agent.Version },
	"os":        func(m *wire.Machine) string { return m.Agent.OS },
	"arch":      func(m *wire.Machine) string { return m.Agent.Arch },
	"labels":    func(m *wire.Machine) string { return phrase.FormatPairs(m.Labels) },
	"facts":     func(m *wire.Machine) string { return phrase.FormatPairs(m.Facts) },
	"releases":  formatReleaseVersions,
	"plugins":   formatPluginVersions,
	"blockers":  blockerCodes,

	"cpus":        capacityColumn(func(c *wire.Capacity) string { return strconv.Itoa(c.CPUs) }),
	"load":        capacityColumn(func(c *wire.Capacity) string { return fmt.Sprintf("%.1f", c.Load) }),
	"free-memory": capacityColumn(func(c *wire.Capacity) string { return printable.Size(c.MemoryBytes) }),
	"free-disk":   capacityColumn(func(c *wire.Capacity) string { return printable.Size(c.DiskBytes) }),
	"sessions":    capacityColumn(func(c *wire.Capacity) string { return strconv.Itoa(c.Sessions) }),
	"orders":      capacityColumn(func(c *wire.Capacity) string { return strconv.Itoa(c.Orders) }),
}

// linkColumns holds the columns that come from this workstation's link to a machine.
var linkColumns = map[string]func(localstate.Link) string{
	"account": func(l localstate.Link) string { return l.Account },
	"host":    func(l localstate.Link) string { return l.Host },
}

// wideColumnNames lists the columns that -o wide adds.
const wideColumnNames = "cpus,load,free-memory,free-disk,sessions,orders,version,account,host,labels"

func capacityColumn(format func(*wire.Capacity) string) func(*wire.Machine) string {
	return func(m *wire.Machine) string {
		if m.Capacity == nil {
			return ""
		}
		return format(m.Capacity)
	}
}

// blockerCodes includes warnings, such as health_failing.
func blockerCodes(m *wire.Machine) string {
	var codes []string
	for _, b := range m.Readiness.Blockers {
		codes = append(codes, b.Code)
	}
	slices.Sort(codes)
	return strings.Join(slices.Compact(codes), ",")
}

func formatReleaseVersions(m *wire.Machine) string {
	versions := map[string]string{}
	for _, r := range m.Releases {
		versions[r.Name] = r.Version
	}
	return phrase.FormatPairs(versions)
}

func pluginVersions(m *wire.Machine) map[string]string {
	versions := map[string]string{}
	for _, p := range m.Agent.VendorPlugins {
		versions[p.Name] = cmp.Or(p.Version, "unknown")
	}
	return versions
}

func formatPluginVersions(m *wire.Machine) string { return phrase.FormatPairs(pluginVersions(m)) }

// parseColumns reads the value of a flag: the names of columns, separated by commas.
func (l listLayout) parseColumns(flag, names string) ([]column, error) {
	var columns []column
	for name := range strings.SplitSeq(names, ",") {
		value := columnValueFunc(name)
		if ofLink := linkColumns[name]; ofLink != nil {
			if _, err := l.loadLinksByMachine(); err != nil {
				return nil, err
			}
			value = func(m *wire.Machine) string { return ofLink(l.link(m.ID)) }
		}

		if value == nil {
			known := slices.AppendSeq(slices.Collect(maps.Keys(plainColumns)), maps.Keys(linkColumns))
			slices.Sort(known)
			return nil, fault.Usagef("%s: unknown column %q", flag, name).
				WithHint("the columns are %s, label.KEY, fact.KEY, release.NAME and plugin.KIND-NAME", strings.Join(known, ", "))
		}
		columns = append(columns, column{name: name, value: value})
	}
	return columns, nil
}

// columnValueFunc returns the function that computes a column, or nil if there is no such column.
func columnValueFunc(name string) func(*wire.Machine) string {
	kind, key, _ := strings.Cut(name, ".")
	switch {
	case wire.CheckName(key) != nil:
		return plainColumns[name]
	case kind == "label":
		return func(m *wire.Machine) string { return m.Labels[key] }
	case kind == "fact":
		return func(m *wire.Machine) string { return m.Facts[key] }
	case kind == "release":
		return func(m *wire.Machine) string { return m.Release(key).Version }
	case kind == "plugin" && wire.IsMachinePluginName(key):
		return func(m *wire.Machine) string { return pluginVersions(m)[key] }
	}

	return nil
}

func (c column) heading() string { return strings.ToUpper(c.name) }

// sanitizeOrDash makes the value of a column ready for a table.
func sanitizeOrDash(value string) string { return cmp.Or(phrase.Sanitize(value), "-") }

// columnTexts returns what a table shows about m in each column.
func columnTexts(columns []column, m *wire.Machine) []string {
	texts := make([]string, len(columns))
	for i, c := range columns {
		texts[i] = sanitizeOrDash(c.value(m))
	}
	return texts
}

// columnGrid returns a table of the chosen columns. No value is shortened.
func columnGrid(columns []column, machines []wire.Machine) *termtable.Grid {
	g := &termtable.Grid{}
	for _, c := range columns {
		g.Header = append(g.Header, c.heading())
	}
	for i := range machines {
		g.Add(termtable.PlainCells(columnTexts(columns, &machines[i])...)...)
	}
	return g
}

func printCSV(ctx context.Context, c *command.Call, layout listLayout, source machineSource) error {
	list, err := source.all(ctx)
	if err != nil {
		return err
	}

	layout.sort(list.Machines)
	rows := make([][]string, 1+len(list.Machines))
	for _, column := range layout.columns {
		rows[0] = append(rows[0], column.name)
		for i := range list.Machines {
			rows[1+i] = append(rows[1+i], column.value(&list.Machines[i]))
		}
	}

	return writeCSV(c, rows)
}

// writeCSV prints rows of which the first is the header.
func writeCSV(c *command.Call, rows [][]string) error {
	if c.NoHeader {
		rows = rows[1:]
	}
	return termtable.WriteCSV(c.Stdout.Raw(), rows)
}
