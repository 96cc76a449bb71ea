package workspace

import (
	"context"
	"fmt"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/reach"
)

type rmOptions struct {
	machine, name string
	variables     reach.Variables
	yes           bool
}

func rmCommand(via reach.Reach) *command.Command {
	var opts rmOptions
	return &command.Command{
		Name:    "rm",
		Args:    "MACHINE NAME",
		Summary: "run the cleanup script, and delete a workspace with all its files",
		Help: "A workspace cannot be removed while a session runs in it. The output of ended sessions is deleted too. " +
			"If the cleanup script fails, fleet reports that and deletes the workspace anyway. " +
			"On a terminal, fleet names unpushed and uncommitted work, and asks first. fleet workspace clean keeps the files.",
		Min: 2, Max: 2,
		Positional: []*string{&opts.machine, &opts.name},
		Flags: command.JSONFlags(false).With(
			command.Bool(&opts.yes, "yes", "do not ask about unpushed or uncommitted work"),
			scriptVariablesFlag(&opts.variables),
		),
		Run: func(ctx context.Context, c *command.Call) error { return runRm(ctx, c, via, opts) },
	}
}

func runRm(ctx context.Context, c *command.Call, via reach.Reach, opts rmOptions) error {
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
	if !opts.yes && !c.WantsJSON() && command.IsTerminal(c.Stdin) && command.IsTerminal(c.Stderr) {
		if err := confirmLoss(ctx, c, agent, opts); err != nil {
			return err
		}
	}
	removed, err := agent.RemoveWorkspace(ctx, opts.name, wire.WorkspaceRemoval{Env: env})
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.Print(agent.One.About(removed))
	}
	if removed.Cleanup != "" {
		reason := removed.Cleanup + "\n" + strings.TrimSpace(removed.Tail)
		c.Notef("fleet: the cleanup script failed: %s", command.Paragraph{Text: reason, Indent: "  "})
	}
	return nil
}

// confirmLoss returns an error unless the workspace has no unsaved work, or the person agrees to lose it. It also asks
// if the machine cannot tell.
func confirmLoss(ctx context.Context, c *command.Call, agent *reach.Agent, opts rmOptions) error {
	checkouts, err := agent.UnsavedInWorkspace(ctx, opts.name)
	switch {
	case err == nil && len(checkouts) == 0:
		return nil
	case err == nil:
		c.Notef("Workspace %s has work that exists nowhere else:", opts.name)
	case ctx.Err() != nil || fault.Of(err).Code == wire.CodeWorkspaceMissing:
		return err
	default:
		c.Notef("fleet: cannot look for unpushed or uncommitted work: %s", err.Error())
	}
	for _, checkout := range checkouts {
		c.Notef("  %s: %s", checkout.Path, describeUnsaved(checkout))
	}
	agreed, err := c.Confirm(ctx, "Delete the workspace with all its files (yes/no)? ")
	if err != nil || agreed {
		return err
	}
	return fault.New(fault.Refused, "removal_declined", "workspace %s was not removed", opts.name).
		WithHint("to run the cleanup script and keep the files: fleet workspace clean %s %s", command.Quote(opts.machine), opts.name)
}

func describeUnsaved(checkout wire.UnsavedCheckout) string {
	var parts []string
	count := func(n int, one, many string) {
		if n == 1 {
			parts = append(parts, "1 "+one)
		} else if n > 1 {
			parts = append(parts, fmt.Sprintf("%d %s", n, many))
		}
	}
	count(checkout.Unpushed, "unpushed commit", "unpushed commits")
	count(checkout.Uncommitted, "uncommitted file", "uncommitted files")
	count(checkout.Stashes, "stash", "stashes")
	if checkout.Error != "" {
		parts = append(parts, "cannot check: "+checkout.Error)
	}
	return strings.Join(parts, ", ")
}
