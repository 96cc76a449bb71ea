package release

import (
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch"
)

// reportedReleasesDoc is the subset of listDoc that the plane alone can supply, for callers that cannot read the team's
// releases.
type reportedReleasesDoc struct {
	Schema   string            `json:"schema"`
	Releases []reportedRelease `json:"releases"` // one entry for each release
}

type reportedRelease struct {
	Name     string            `json:"name"`     // the release's name
	Machines []reportedMachine `json:"machines"` // the machines that report the release
}

type reportedMachine struct {
	ID             string `json:"id"`              // the machine's ID
	Name           string `json:"name"`            // the machine's name
	Presence       string `json:"presence"`        // whether the machine checks in, as in wire.Machine.Presence
	HealthState    string `json:"state,omitempty"` // one of "unhealthy", or absent
	ReleaseVersion string `json:"version"`         // the version that the machine reports
	wire.MachineRef
}

// isJobWithoutTeamAccess reports whether err means that the caller, a token or a limited key, has no access to the team's releases.
// fleet release ls then shows what the machines reported instead.
func isJobWithoutTeamAccess(c *factory.Call, err error) bool {
	codes := []string{"no_team", "no_team_key", "no_depot", "team_not_upgraded"}
	if !slices.Contains(codes, fault.CodeOf(err)) {
		return false
	}
	p, err := c.Factory.Plane()
	if c.Factory.Identity.HasAutomationToken() {
		return true
	}
	return err == nil && p.Login().HasLimitedKey()
}

// printReportedReleases prints the versions that machines have reported to the plane.
func printReportedReleases(ctx context.Context, c *factory.Call) error {
	p, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	report, err := batch.NewVerifyingClient(p, client).ReleaseReport(ctx)
	if err != nil {
		return err
	}

	list := groupByRelease(report.Machines, c.Args)
	for _, name := range c.Args {
		if !slices.ContainsFunc(list, func(r reportedRelease) bool { return r.Name == name }) {
			c.Notef("warning: no machine has the release %s", name)
		}
	}

	if c.WantsJSON() {
		return command.PrintJSONList(c.Call, reportedReleasesDoc{schemaReleases, list}, list)
	}

	table := &termtable.Grid{Header: []string{"MACHINE", "PRESENCE", "RELEASE", "STATE"}, TruncatableColumns: []int{0}}
	for _, r := range list {
		for _, m := range r.Machines {
			table.Add(termtable.PlainCells(m.Name, m.Presence, r.Name+"="+m.ReleaseVersion, m.HealthState)...)
		}
	}

	return table.Write(termtable.ScreenOf(c.Call))
}

// groupByRelease groups the machines by the releases with these names, or by all releases if there are no names.
func groupByRelease(machines []wire.ReleaseMachine, names []string) []reportedRelease {
	slices.SortFunc(machines, func(a, b wire.ReleaseMachine) int { return nameset.CompareNatural(a.Name, b.Name) })
	having := map[string][]reportedMachine{}
	for _, m := range machines {
		for _, has := range m.HasReleases {
			isSelected := len(names) == 0 || slices.Contains(names, has.Name)
			if has.IsRemoval() || !isSelected {
				continue
			}
			one := reportedMachine{ID: m.ID, Name: m.Name, Presence: m.Presence, ReleaseVersion: has.Version, MachineRef: wire.NewMachineRef(m.ID, m.Name)}
			if has.Unhealthy {
				one.HealthState = releasestate.Unhealthy
			}
			having[has.Name] = append(having[has.Name], one)
		}
	}

	list := []reportedRelease{}
	for _, name := range slices.Sorted(maps.Keys(having)) {
		list = append(list, reportedRelease{name, having[name]})
	}

	return list
}
