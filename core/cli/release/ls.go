package release

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/advice"
	"fleet.example/fleet/core/workstation/release"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

const schemaReleases = "fleet.releases/v1"

type listDoc struct {
	Schema   string            `json:"schema"`
	Releases []planner.Summary `json:"releases"` // one entry for each release
}

func lsCommand(via reach.Reach) *command.Command {
	return &command.Command{
		Name:      "ls",
		ArgsUsage: "[NAME…]",
		Summary:   "show the releases, and which machines have them",
		Help: `fleet shows each version that machines should have, along with its selection. Each machine is
counted in the first row that selects it, even while it is absent. fleet names the machines that
are not current. With NAME, it lists every machine.

  current    has the latest good version that selects it, or a version on trial
  behind     is missing that version or its new per-machine file; an order may
             be pending
  ahead      has a later version than it should, for example as a former pilot
  frozen     keeps its version because of the label fleet.freeze
  failed     has a failed order, or a version that is not good
  unhealthy  is current, but the version's --verify is failing or has stopped

These states are as reported by the plane. --json always includes all machines.

A job without the team's key cannot tell which version is good. It sees only the version that
each machine reported.`,
		MaxArgs: -1,
		Flags:   command.ListFlags(),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			err := releasecmd.WithTeamChangeRetry(c, via, "", func(client *batchcmd.Client) error {
				snapshot, err := release.OpenForListing(ctx, client.Batches, c.Args...)
				if err != nil {
					return err
				}
				return runLs(ctx, c.Call, loadedReleases{client, snapshot})
			})
			if isJobWithoutTeamAccess(c, err) {
				return printReportedReleases(ctx, c)
			}
			return err
		}),
	}
}

func runLs(ctx context.Context, c *command.Call, o loadedReleases) error {
	list, err := o.snapshot.ListWithSyncObstacles(ctx)
	o.snapshot.WarnPlaneOnlyRings(ctx, list)
	switch {
	case err != nil:
		return err
	case c.WantsJSON():
		return command.PrintJSONList(c, listDoc{schemaReleases, list}, list)
	case len(list) == 0:
		c.Notef("the team has no releases; publish one with: fleet run --release NAME=VERSION")
		return nil
	}

	me, err := o.client.Batches.Client.Whoami(ctx)
	if err != nil {
		return err
	}

	caller := advice.NewCaller(me, o.client.Plane.Team())
	if err := releaseTable(list).Write(termtable.ScreenOf(c)); err != nil {
		return err
	}

	for _, r := range list {
		if len(c.Args) > 0 && len(r.Machines) > 0 {
			c.Stdout.Printf("\n")
			if writeErr := machineTable(r).Write(termtable.ScreenOf(c)); err == nil {
				err = writeErr
			}
		}
		printAttention(c, caller, r, len(c.Args) == 0)
	}

	return err
}

func releaseTable(list []planner.Summary) *termtable.Grid {
	table := &termtable.Grid{Header: []string{"RELEASE", "GOOD", "FOR", "CURRENT", "BEHIND", "FAILED", "UNHEALTHY"}, TruncatableColumns: []int{2}}
	switch {
	case slices.ContainsFunc(list, func(r planner.Summary) bool { return r.Counts.Frozen > 0 }):
		table.Header = append(table.Header, "AHEAD", "FROZEN")
	case slices.ContainsFunc(list, func(r planner.Summary) bool { return r.Counts.Ahead > 0 }):
		table.Header = append(table.Header, "AHEAD")
	}

	for _, r := range list {
		rings := r.Rings
		if len(rings) == 0 || r.RinglessLostVersionCounts != (planner.Counts{}) {
			rings = append(slices.Clip(rings), planner.Ring{Counts: r.RinglessLostVersionCounts})
		}
		for _, ring := range rings {
			table.Add(ringRow(r.Name, ring)[:len(table.Header)]...)
		}
	}

	return table
}

func ringRow(name string, ring planner.Ring) []termtable.Cell {
	good, machines := "-", "-"
	if ring.State == history.Good {
		good = ring.Version
	}
	if ring.PublishedFor != nil {
		machines = ring.PublishedFor.String()
	}
	n := ring.Counts
	return append(termtable.PlainCells(name, good, machines, strconv.Itoa(n.Current)),
		countCell(n.Behind, termtable.Warning), countCell(n.Failed, termtable.Bad), countCell(n.Unhealthy, termtable.Bad),
		countCell(n.Ahead, termtable.Warning), countCell(n.Frozen, termtable.Plain))
}

func countCell(n int, shade termtable.Shade) termtable.Cell {
	if n == 0 {
		shade = termtable.Plain
	}
	return termtable.Cell{Text: strconv.Itoa(n), Shade: shade}
}

var shadeByState = map[string]termtable.Shade{
	releasestate.Current:   termtable.Good,
	releasestate.Behind:    termtable.Warning,
	releasestate.Ahead:     termtable.Warning,
	releasestate.Failed:    termtable.Bad,
	releasestate.Unhealthy: termtable.Bad,
}

func machineTable(r planner.Summary) *termtable.Grid {
	table := &termtable.Grid{Header: []string{"MACHINE", "PRESENCE", "RELEASE", "STATE", "ORDER"}, TruncatableColumns: []int{4}}
	for _, m := range r.Machines {
		has := "-"
		if m.InstalledVersion != "" {
			has = r.Name + "=" + m.InstalledVersion
		}
		table.Add(termtable.Cell{Text: m.Name}, termtable.Cell{Text: m.Presence, Shade: termtable.ShadeOfState(m.Presence)}, termtable.Cell{Text: has},
			termtable.Cell{Text: m.State, Shade: shadeByState[m.State]}, termtable.Cell{Text: cmp.Or(m.Why, "-")})
	}
	return table
}

// printAttention says what needs attention in a release, and what to do about it.
func printAttention(c *command.Call, caller advice.Caller, r planner.Summary, withMachines bool) {
	var lines []string
	if v := r.Latest; v != nil && v.State != history.Good {
		what := r.Name + "=" + v.Version + " of " + v.SignedBy
		if v.Promoted {
			what = "the promotion of " + r.Name + "=" + v.Version + " by " + v.SignedBy
		}
		if v.PublishedFor != nil && r.LatestGood != nil && v.PublishedFor.String() != r.SelectionForLatestGood.String() {
			what += " for " + v.PublishedFor.String()
		}
		lines = append(lines, phrase.Sanitize(what+" "+history.DescribeState(v.State)+nextStepHint(v)))
	}

	for _, g := range groupNonCurrentMachines(r) {
		if withMachines {
			lines = append(lines, r.Name+": "+g.stateAndCause+": "+phrase.JoinNamesTruncated(g.names))
		}
	}

	if withMachines {
		lines = append(lines, offTargetVersionLines(r)...)
	}

	lines = append(lines, adviceLines(caller, r)...)
	if len(lines) > 0 {
		c.Stdout.Printf("\n")
	}

	for _, line := range lines {
		c.Stdout.Printf("%s\n", line)
	}
}

// offTargetVersionLines returns a line for each version that machines run instead of their target, because the table shows only
// targets.
func offTargetVersionLines(r planner.Summary) (lines []string) {
	names := map[string][]string{}
	for _, m := range r.Machines {
		if m.InstalledVersion != "" && m.InstalledVersion != m.TargetVersion {
			names[m.InstalledVersion] = append(names[m.InstalledVersion], m.Name)
		}
	}
	for _, version := range slices.Sorted(maps.Keys(names)) {
		lines = append(lines, phrase.Sanitize(r.Name+"="+version+" is on "+phrase.JoinNamesTruncated(names[version])))
	}
	return lines
}

// nextStepHint returns the end of the sentence about a version that is not good, which tells the user what to run next.
func nextStepHint(v *planner.VersionSummary) string {
	switch {
	case v.Batch != "":
		return ": " + command.Quote("fleet", "order", "show", v.Batch)
	case v.State == history.Unproven:
		return ", and the plane has no orders for it; rerun the command that published it"
	}
	return ""
}

// adviceLines returns the same advice for a release as the overview does, minus the suggestion to run fleet release ls.
func adviceLines(caller advice.Caller, r planner.Summary) (lines []string) {
	self := remedy.Inspect("", "release", "ls", r.Name)
	for _, item := range advice.ItemsForRelease(caller, r) {
		item.Steps = slices.DeleteFunc(item.Steps, func(s remedy.Step) bool { return s == self })
		if len(item.Steps) > 0 {
			lines = append(lines, item.Lines()...)
		}
	}
	return lines
}

type machineGroup struct {
	stateAndCause string
	names         []string
}

// groupNonCurrentMachines returns the machines that are not current, by state and cause.
func groupNonCurrentMachines(r planner.Summary) (groups []machineGroup) {
	index := map[string]int{}
	for _, m := range r.Machines {
		if m.State == releasestate.Current && m.Why == "" {
			continue
		}

		description := m.State
		if m.Presence != wire.Present && m.State == releasestate.Behind {
			description += " and away"
		}
		if m.Why != "" {
			description += " (" + phrase.Sanitize(m.Why) + ")"
		}

		if _, has := index[description]; !has {
			index[description] = len(groups)
			groups = append(groups, machineGroup{stateAndCause: description})
		}

		g := &groups[index[description]]
		g.names = append(g.names, phrase.Sanitize(m.Name))
	}

	return groups
}
