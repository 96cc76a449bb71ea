package session

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
)

// runActivityLog prints the activity records of the selected machines.
func runActivityLog(ctx context.Context, c *factory.Call, via reach.Reach, selection *fanout.Selection, opts sessionsOptions) error {
	if opts.onlyRunning || opts.watch {
		return fault.Usagef("--since cannot be used with --running or --watch")
	}

	since, err := planeops.ParseSince(opts.activitySince, time.Now())
	if err != nil {
		return err
	}

	machines, err := via.Select(ctx, c, selection)
	if err != nil {
		return err
	}

	list := func(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
		return listActivities(ctx, one, via, since)
	}
	table := func(done []fanout.Success) error { return printActivities(c.Call, done, since) }
	return selection.RunEach(ctx, c, machines, list, table)
}

func listActivities(ctx context.Context, one *fanout.MachineCall, via reach.Reach, since time.Time) (fanout.Outcome, error) {
	agent, err := via.OpenAgentFor(ctx, one)
	if err != nil {
		return fanout.Outcome{}, err
	}
	defer agent.Close()

	list, err := agent.Activities(ctx, since)
	if err != nil {
		return fanout.Outcome{}, err
	}

	if one.JSONLines {
		for _, a := range list.Activities {
			a.Schema = wire.SchemaActivity
			if err := one.PrintJSON(one.WithIDAndName(a)); err != nil {
				return fanout.Outcome{}, err
			}
		}
		return fanout.Outcome{AlreadyPrinted: true}, nil
	}

	outcome := fanout.Outcome{JSONDocument: list}
	outcome.PrintText = func(c *command.Call) error {
		return printActivities(c, []fanout.Success{{Machine: one.Machine, Outcome: outcome}}, since)
	}
	return outcome, nil
}

// printActivities prints one table, and says if a record does not cover the whole time.
func printActivities(c *command.Call, done []fanout.Success, since time.Time) error {
	g := &termtable.Grid{Header: []string{"NAME", "TIME", "PERSON", "KIND", "ID", "RESULT", "COMMAND"},
		TruncatableColumns: []int{0, 2, 6}, OptionalColumns: []int{4}}
	shortest := ""
	for _, d := range done {
		list, ok := d.JSONDocument.(*wire.Activities)
		if !ok {
			continue
		}

		if list.RecordBeginsAt.After(since) {
			shortest = d.DisplayName()
			since = list.RecordBeginsAt.Time
		}

		for _, a := range list.Activities {
			text := unwrappedCommandLine(wire.Session{Argv0: "-", Argv: a.Argv, ArgvCut: a.ArgvCut, OrderID: a.OrderID})
			if a.OrderID != "" {
				text += " (order " + a.OrderID + ")"
			}
			g.Add(termtable.PlainCells(d.DisplayName(), a.StartedAt.Local().Format(time.DateTime),
				describeActor(a.By), a.Kind, cmp.Or(a.SessionOrCopyID, "-"), describeResult(a), text+describeCopiedFiles(a))...)
		}
	}

	if len(g.Rows) == 0 {
		c.Notef("no activity was recorded in that period")
		return nil
	}

	if shortest != "" {
		defer c.Notef("the activity log of %s goes back only to %s", shortest, since.Local().Format(time.DateTime))
	}
	if g.OmitsColumns(termtable.ScreenOf(c)) {
		defer c.Notef("add -v to see IDs, or pipe the output to see full commands")
	}

	return g.Write(termtable.ScreenOf(c))
}

// describeCopiedFiles lists the files that a copy has written below its target.
func describeCopiedFiles(a wire.Activity) string {
	if len(a.Argv) == 0 {
		return ""
	}

	target := a.Argv[len(a.Argv)-1]
	var names []string
	for _, file := range a.WrittenFiles {
		if file != target {
			names = append(names, strings.TrimPrefix(file, target+"/"))
		}
	}

	if a.MoreFilesCount > 0 {
		names = append(names, fmt.Sprintf("%d more", a.MoreFilesCount))
	}
	if len(names) == 0 {
		return ""
	}

	return " (" + strings.Join(names, ", ") + ")"
}

// describeActor puts the mark of a claim first, because a narrow column loses its end.
func describeActor(by wire.Actor) string {
	if by.NameSource == wire.SourceClaimed {
		return "claimed:" + by.Name
	}
	return cmp.Or(by.Name, by.KeyFingerprint, "-")
}

func describeResult(a wire.Activity) string {
	if a.ExitCode != nil && *a.ExitCode != 0 {
		return fmt.Sprintf("%s (%d)", a.Result, *a.ExitCode)
	}
	return cmp.Or(a.Result, "-")
}
