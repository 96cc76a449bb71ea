package machine

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/availability"
	"fleet.example/fleet/core/workstation/lookup"
)

// printAvailability prints the output of fleet events --summary.
func printAvailability(c *command.Call, format string, devices []lookup.Device, history wire.Events, period availability.Period) error {
	if history.CoverageByMachine == nil {
		return tooold.Plane("for fleet events --summary")
	}

	report := availability.Summarize(devices, history, period)
	if c.JSONLines {
		for i := range report.Machines {
			report.Machines[i].Schema = wire.SchemaAvailability
		}
	}

	switch {
	case c.WantsJSON():
		return command.PrintJSONList(c, report, report.Machines)
	case format == "csv":
		return writeCSV(c, availabilityCSVRows(report.Machines))
	case len(report.Machines) == 0:
		c.Notef("no machines in this period")
		return nil
	}
	return availabilityGrid(report.Machines).Write(termtable.ScreenOf(c))
}

func availabilityGrid(rows []wire.Availability) *termtable.Grid {
	grid := &termtable.Grid{Header: []string{"MACHINE", "ONLINE", "OUTAGES", "LONGEST", "UNHEALTHY", "COUNTED", "AGENT", "RELEASES"},
		TruncatableColumns: []int{7}}
	hasShortHistory := slices.ContainsFunc(rows, func(r wire.Availability) bool { return r.HistoryFrom != nil })
	if hasShortHistory {
		grid.Header = append(grid.Header, "HISTORY FROM")
	}

	for _, r := range rows {
		name := cmp.Or(r.MachineName, r.MachineID)
		if r.DeletedAt != nil {
			name += " (deleted)"
		}
		online := "-"
		if r.OnlinePercent != nil {
			online = onlinePercent(r) + "%"
		}

		cells := []string{name, online, strconv.Itoa(r.Outages), periodOrDash(r.LongestOutageS), periodOrDash(r.UnhealthyS),
			periodOrDash(r.CountedS), cmp.Or(agentVersion(r), "-"), cmp.Or(releaseVersions(r), "-")}
		if hasShortHistory {
			cells = append(cells, r.HistoryFrom.DisplayLocal())
		}
		grid.Add(termtable.PlainCells(cells...)...)
	}
	return grid
}

func availabilityCSVRows(machines []wire.Availability) [][]string {
	number := func(n int64) string { return strconv.FormatInt(n, 10) }
	timestamp := func(t *wire.Time) string {
		if t == nil {
			return ""
		}
		return t.String()
	}

	rows := [][]string{{"machine_name", "machine_id", "online_percent", "outages", "longest_outage_s", "offline_s", "unhealthy_s",
		"counted_s", "history_from", "agent_version", "releases", "replaced_ids", "deleted_at"}}
	for _, r := range machines {
		rows = append(rows, []string{r.MachineName, r.MachineID, onlinePercent(r), strconv.Itoa(r.Outages), number(r.LongestOutageS),
			number(r.OfflineS), number(r.UnhealthyS), number(r.CountedS), timestamp(r.HistoryFrom), agentVersion(r),
			releaseVersions(r), strings.Join(r.ReplacedIDs, " "), timestamp(r.DeletedAt)})
	}
	return rows
}

func onlinePercent(r wire.Availability) string {
	if r.OnlinePercent == nil {
		return ""
	}
	return strconv.FormatFloat(*r.OnlinePercent, 'f', -1, 64)
}

func periodOrDash(seconds int64) string {
	if seconds == 0 {
		return "-"
	}
	return wire.FormatPeriod(seconds)
}

func agentVersion(r wire.Availability) string {
	if r.AgentVersion == nil {
		return ""
	}
	return *r.AgentVersion
}

func releaseVersions(r wire.Availability) string {
	var pairs []string
	for _, release := range slices.Sorted(maps.Keys(r.VersionByRelease)) {
		pairs = append(pairs, release+"="+r.VersionByRelease[release])
	}
	return strings.Join(pairs, " ")
}
