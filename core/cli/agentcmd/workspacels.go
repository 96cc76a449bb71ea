package agentcmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
)

func workspaceListCommand(via reach.Reach) *command.Command {
	spec := fanout.Spec{Does: "list its workspaces", Linked: true}
	return &command.Command{Name: "ls", Args: "MACHINE|SELECTOR", Summary: "list workspaces with their size and last use", Max: 1,
		Help: `SIZE is the disk space of the workspace, without bound directories. USED is the time since a
command last started there or a file last changed. A machine measures for ten seconds at most.
A > before the size means that the machine has not seen all files.

With several machines, --json prints one result for each machine, with its workspaces in the
field document. --jsonl prints the workspaces of a machine, one per line, and then its result.`,
		Flags: append(command.JSONFlags(true), spec.Flags()...),
		Run: func(ctx context.Context, c *command.Call) error {
			sel, err := spec.Parse(c)
			if err != nil {
				return err
			}
			machines, err := sel.Machines(ctx, c, via.Find)
			if err != nil {
				return err
			}
			return sel.Each(ctx, c, machines, reach.PerAgent(via, listWorkspaces), func(done []fanout.Done) error { return printWorkspaces(c, done, true) })
		}}
}

func listWorkspaces(ctx context.Context, o *fanout.One, _ reach.Target, a *agentclient.Client) (fanout.Outcome, error) {
	list, err := a.MeasuredWorkspaces(ctx)
	if err != nil {
		return fanout.Outcome{}, err
	}
	if len(list.Workspaces) > 0 && list.Workspaces[0].Usage == nil && !o.WantsJSON() {
		o.Notef("the agent is too old to report size and last use; run: fleet update %s", command.Quote(o.Label()))
	}
	for i := range list.Workspaces {
		list.Workspaces[i].Machine = o.ID
	}
	if o.JSONLines {
		for _, w := range list.Workspaces {
			w.Schema = wire.SchemaWorkspace
			if err := o.Print(w); err != nil {
				return fanout.Outcome{}, err
			}
		}
		return fanout.Outcome{Printed: true}, nil
	}
	what := fanout.Outcome{Document: list}
	what.Show = func(c *command.Call) error {
		return printWorkspaces(c, []fanout.Done{{Machine: o.Machine, Outcome: what}}, false)
	}
	return what, nil
}

// printWorkspaces prints a table with the workspaces of one or many machines.
func printWorkspaces(c *command.Call, done []fanout.Done, many bool) error {
	g := &view.Grid{Head: []string{"WORKSPACE", "SESSIONS", "SIZE", "USED", "REPOSITORY", "BRANCH", "PATH"}, Flex: []int{4, 6}}
	if many {
		g.Head, g.Flex = append([]string{"NAME"}, g.Head...), []int{0, 5, 7}
	}
	for _, d := range done {
		for _, w := range d.Document.(*wire.Workspaces).Workspaces {
			row := workspaceCells(w)
			if many {
				row = append(view.Words(d.Label()), row...)
			}
			g.Add(row...)
		}
	}
	if len(g.Rows) == 0 {
		c.Notef("no workspaces")
		return nil
	}
	return g.Write(view.ScreenOf(c))
}

func workspaceCells(w wire.Workspace) []view.Cell {
	size, used, repo, branch := "-", "-", "-", "-"
	if u := w.Usage; u != nil {
		size, used = diskSize(u.SizeBytes), printable.Age(time.Duration(u.IdleS)*time.Second)
		if u.Partial {
			size = ">" + size
		}
	}
	if len(w.Repos) > 0 {
		repo, branch = w.Repos[0].URL, cmp.Or(w.Repos[0].Branch, "-")
	}
	if len(w.Repos) > 1 {
		repo += fmt.Sprintf(" +%d", len(w.Repos)-1)
	}
	return view.Words(w.Name, fmt.Sprint(w.Sessions), size, used, repo, branch, w.Path)
}
