package workspace

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
)

var workspaceLsSpec = fanout.CommandSpec{DryRunVerb: "list its workspaces", ReadOnly: true, NeedsSSHLink: true}

func lsCommand(via reach.Reach) *command.Command {
	return &command.Command{
		Name:      "ls",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "list workspaces with their size and last use",
		Help: `SIZE is the workspace's disk usage, excluding bound directories. USED is the time since a
command last started there or a file last changed. A machine spends at most ten seconds
measuring; a > before the size means that it did not count all files.

With several machines, --json prints one result per machine, with its workspaces in the document
field. --jsonl prints each machine's workspaces, one per line, followed by its result.`,
		MaxArgs: -1,
		Flags:   command.ListFlags().With(workspaceLsSpec.Flags()...),
		Run:     factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runLs(ctx, c, via) }),
	}
}

func runLs(ctx context.Context, c *factory.Call, via reach.Reach) error {
	selection, err := workspaceLsSpec.ParseSelection(c.Call)
	if err != nil {
		return err
	}

	machines, err := via.Select(ctx, c, selection)
	if err != nil {
		return err
	}

	list := func(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
		return listWorkspaces(ctx, one, via)
	}
	table := func(done []fanout.Success) error { return printWorkspaces(c.Call, done, true) }
	return selection.RunEach(ctx, c, machines, list, table)
}

func listWorkspaces(ctx context.Context, one *fanout.MachineCall, via reach.Reach) (fanout.Outcome, error) {
	agent, err := via.OpenAgentFor(ctx, one)
	if err != nil {
		return fanout.Outcome{}, err
	}
	defer agent.Close()

	list, err := agent.WorkspacesWithUsage(ctx)
	if err != nil {
		return fanout.Outcome{}, err
	}

	for i := range list.Workspaces {
		list.Workspaces[i].Machine = one.ID
	}

	if one.JSONLines {
		for _, w := range list.Workspaces {
			w.Schema = wire.SchemaWorkspace
			if err := one.PrintJSON(one.WithIDAndName(w)); err != nil {
				return fanout.Outcome{}, err
			}
		}
		return fanout.Outcome{AlreadyPrinted: true}, nil
	}

	outcome := fanout.Outcome{JSONDocument: list}
	outcome.PrintText = func(c *command.Call) error {
		return printWorkspaces(c, []fanout.Success{{Machine: one.Machine, Outcome: outcome}}, false)
	}
	return outcome, nil
}

// printWorkspaces prints a table with the workspaces of one or many machines.
func printWorkspaces(c *command.Call, done []fanout.Success, many bool) error {
	g := &termtable.Grid{Header: []string{"WORKSPACE", "SESSIONS", "SIZE", "USED", "REPOSITORY", "BRANCH", "PATH"}, TruncatableColumns: []int{4, 6}}
	if many {
		g.Header = append([]string{"NAME"}, g.Header...)
		g.TruncatableColumns = []int{0, 5, 7}
	}

	for _, d := range done {
		for _, w := range d.JSONDocument.(*wire.Workspaces).Workspaces {
			row := workspaceCells(w)
			if many {
				row = append(termtable.PlainCells(d.DisplayName()), row...)
			}
			g.Add(row...)
		}
	}
	defer printKeptWorkspaces(c, done)

	if len(g.Rows) == 0 {
		c.Notef("no workspaces")
		return nil
	}

	return g.Write(termtable.ScreenOf(c))
}

// printKeptWorkspaces describes removed workspaces on standard error, so that the table has only workspaces that can be used.
func printKeptWorkspaces(c *command.Call, done []fanout.Success) {
	for _, d := range done {
		for _, kept := range d.JSONDocument.(*wire.Workspaces).KeptAfterRemoval {
			contents := "unsaved work"
			if kept.OnlyIgnoredFiles {
				contents = "files that git ignores"
			}
			c.Notef("\nThe removed workspace %s on %s has %s, and uses %s.", kept.Name, d.DisplayName(), contents, sizeCell(kept.Usage))
			printKeptWorkspaceHints(c, d.DisplayName(), kept, c.Getenv("SSH_AUTH_SOCK") != "")
		}
	}
}

func sizeCell(u *wire.WorkspaceUsage) string {
	switch {
	case u == nil:
		return "-"
	case u.PartialScan:
		return ">" + phrase.BinarySize(u.SizeBytes)
	}
	return phrase.BinarySize(u.SizeBytes)
}

func workspaceCells(w wire.Workspace) []termtable.Cell {
	used := "-"
	if u := w.Usage; u != nil {
		used = printable.Age(time.Duration(u.IdleS) * time.Second)
	}

	repo, branch := "-", "-"
	if len(w.Repos) > 0 {
		repo = w.Repos[0].URL
		branch = cmp.Or(w.Repos[0].Branch, "-")
	}

	if len(w.Repos) > 1 {
		repo += fmt.Sprintf(" +%d", len(w.Repos)-1)
	}

	return termtable.PlainCells(w.Name, fmt.Sprint(w.RunningSessions), sizeCell(w.Usage), used, repo, branch, w.Path)
}
