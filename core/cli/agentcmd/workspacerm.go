package agentcmd

import (
	"context"
	"strings"

	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/wire"
)

type workspaceRmOptions struct {
	machine, name string
	variables     reach.Variables
}

func workspaceRmCommand(via reach.Reach) *command.Command {
	var opts workspaceRmOptions
	return &command.Command{
		Name:    "rm",
		Args:    "MACHINE NAME",
		Summary: "run the cleanup script, and delete a workspace with all its files",
		Help:    "A workspace cannot be removed while a session runs in it. The output of ended sessions is deleted too. If the cleanup script fails, fleet reports that and deletes the workspace anyway.",
		Min:     2, Max: 2,
		Positional: []*string{&opts.machine, &opts.name},
		Flags:      command.JSONFlags(false).With(scriptVariablesFlag(&opts.variables)),
		Run:        func(ctx context.Context, c *command.Call) error { return runWorkspaceRm(ctx, c, via, opts) },
	}
}

func runWorkspaceRm(ctx context.Context, c *command.Call, via reach.Reach, opts workspaceRmOptions) error {
	if err := checkWorkspaceName(opts.name); err != nil {
		return err
	}
	env, err := readScriptVariables(c, opts.variables)
	if err != nil {
		return err
	}
	agent, err := via.Agent(ctx, c, opts.machine)
	if err != nil {
		return err
	}
	defer agent.Close()
	removed, err := agent.RemoveWorkspace(ctx, opts.name, wire.WorkspaceRemoval{Env: env})
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.Print(removed)
	}
	if removed.Cleanup != "" {
		reason := removed.Cleanup + "\n" + strings.TrimSpace(removed.Tail)
		c.Notef("fleet: the cleanup script failed: %s", command.Paragraph{Text: reason, Indent: "  "})
	}
	return nil
}
