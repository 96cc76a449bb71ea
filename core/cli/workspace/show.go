package workspace

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
)

type showOptions struct {
	machine, name string
}

func showCommand(via reach.Reach) *command.Command {
	var opts showOptions
	return &command.Command{
		Name:      "show",
		ArgsUsage: "MACHINE NAME",
		Summary:   "show a workspace",
		MinArgs:   2, MaxArgs: 2,
		Positional: []*string{&opts.machine, &opts.name},
		Flags:      command.JSONFlags(false),
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runShow(ctx, c, via, opts) }),
	}
}

func runShow(ctx context.Context, c *factory.Call, via reach.Reach, opts showOptions) error {
	if err := checkWorkspaceName(opts.name); err != nil {
		return err
	}

	agent, err := via.OpenAgent(ctx, c, opts.machine)
	if err != nil {
		return err
	}
	defer agent.Close()

	workspace, err := agent.Workspace(ctx, opts.name)
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.PrintJSON(agent.MachineCall.WithIDAndName(workspace))
	}

	return showWorkspace(c.Call, workspace)
}

func showWorkspace(c *command.Call, w *wire.Workspace) error {
	yes := map[bool]string{true: "yes", false: "no"}
	rows := [][2]string{{"workspace", w.Name}, {"path", w.Path}}
	for _, r := range w.Repos {
		text := r.URL
		if r.Branch != "" {
			text += " #" + r.Branch
		}
		if r.Dir != "" {
			text += " at " + r.Dir
		}
		rows = append(rows, [2]string{"repository", text})
	}

	for _, b := range w.BindDirs {
		rows = append(rows, [2]string{"bound", b})
	}

	rows = append(rows, [2]string{"shell", w.ScriptShell}, [2]string{"prepare", yes[w.HasPrepareScript]}, [2]string{"cleanup", yes[w.HasCleanupScript]},
		[2]string{"sessions", fmt.Sprint(w.RunningSessions)}, [2]string{"created", w.CreatedAt.DisplayLocal()})
	if w.Removing {
		rows = append(rows, [2]string{"removing", "not finished; run fleet workspace rm again"})
	}

	for _, r := range rows {
		if _, err := c.Stdout.Printf("%-12s %s\n", r[0], r[1]); err != nil {
			return err
		}
	}

	return nil
}
