package workspace

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
)

type rmOptions struct {
	machine, name string
	variables     reach.EnvFlags
	sshAgent      reach.SSHAgentFlag
	yes           bool
}

func rmCommand(via reach.Reach) *command.Command {
	var opts rmOptions
	return &command.Command{
		Name:      "rm",
		ArgsUsage: "MACHINE NAME",
		Summary:   "run the cleanup script, and remove a workspace",
		Help: `A workspace cannot be removed while a session is running in it. The output of finished sessions
is deleted too. If the cleanup script fails, fleet reports the failure and removes the workspace
anyway.

On a terminal, fleet lists any work that exists nowhere else and asks for confirmation. This
covers unpushed commits, stashes, and files that git neither tracks nor ignores. If such work
remains after a cleanup script, or if fleet cannot prompt, the directory is moved aside and kept
for 14 days, or until disk space runs low. fleet workspace ls shows it as NAME@SUFFIX; pass that
name to this command to delete it. A workspace with files that git ignores, such as .env or build
output, is moved aside too, without a question.`,
		MinArgs: 2, MaxArgs: 2,
		Positional: []*string{&opts.machine, &opts.name},
		Flags: command.JSONFlags(false).With(
			command.Bool(&opts.yes, "yes", "delete unpushed work, uncommitted and ignored files too, without asking"),
			envFileFlag(&opts.variables),
			opts.sshAgent.Flag(sshAgentUsage),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runRm(ctx, c, via, opts) }),
	}
}

func runRm(ctx context.Context, c *factory.Call, via reach.Reach, opts rmOptions) error {
	if err := checkWorkspaceName(opts.name); err != nil && !wire.IsKeptWorkspaceName(opts.name) {
		return err
	}

	env, err := readScriptVariables(c.Call, opts.variables)
	if err != nil {
		return err
	}

	agent, err := via.OpenAgent(ctx, c, opts.machine)
	if err != nil {
		return err
	}
	defer agent.Close()

	stopSSHAgent, err := agent.ForwardSSHAgent(ctx, opts.sshAgent, wire.NewSessionID(), env)
	if err != nil {
		return err
	}
	defer stopSSHAgent()

	discard, err := mayDiscardUnsaved(ctx, c.Call, agent, opts)
	if err != nil {
		return err
	}

	removed, err := agent.RemoveWorkspace(ctx, opts.name, wire.RemoveWorkspaceRequest{CleanupEnv: env, DiscardUnsaved: discard})
	if err != nil {
		return withBusySessionsHint(ctx, agent, opts.name, err)
	}
	if c.WantsJSON() {
		return c.PrintJSON(agent.MachineCall.WithIDAndName(removed))
	}

	if removed.CleanupError != "" {
		reason := removed.CleanupError + "\n" + strings.TrimSpace(removed.CleanupOutputTail)
		c.Notef("fleet: the cleanup script failed: %s", command.Paragraph{Text: reason, Indent: "  ", Verbatim: true})
	}

	if kept := removed.KeptDir; kept != nil {
		if len(removed.Unsaved) == 0 {
			c.Notef("Workspace %s was removed, but had files that git ignores.", opts.name)
		} else {
			c.Notef("Workspace %s was removed, but had work that exists nowhere else:", opts.name)
		}
		printUnsavedWork(c.Call, removed.Unsaved)
		printKeptWorkspaceHints(c.Call, agent.MachineCall.DisplayName(), *kept, agent.SSHSessionOptions().SSHAgentSocket != "")
	}

	return nil
}

// withBusySessionsHint names the running sessions in the hint, if the error says that the workspace is in use.
func withBusySessionsHint(ctx context.Context, agent *reach.Agent, workspace string, err error) error {
	if fault.CodeOf(err) != wire.CodeWorkspaceBusy {
		return err
	}

	list, listErr := agent.Sessions(ctx)
	if listErr != nil {
		return err
	}

	var kills []string
	for _, s := range list.Sessions {
		if s.Workspace != workspace || s.State != wire.SessionRunning || !wire.IsSessionID(s.ID) {
			continue
		}
		word := s.ID
		if s.OwnedByCaller && wire.CheckSessionName(s.Name) == nil {
			word = s.Name
		}
		kills = append(kills, command.Quote("fleet", "kill", agent.MachineCall.DisplayName(), word))
	}

	if len(kills) == 0 {
		return err
	}

	return fault.Of(err).WithHint("%s shows the sessions; to stop them:\n%s",
		command.Quote("fleet", "sessions", agent.MachineCall.DisplayName()), strings.Join(kills, "\n"))
}

// mayDiscardUnsaved reports whether the user accepts the loss of unsaved work. It returns an error if the workspace is to stay.
func mayDiscardUnsaved(ctx context.Context, c *command.Call, agent *reach.Agent, opts rmOptions) (bool, error) {
	if opts.yes || wire.IsKeptWorkspaceName(opts.name) {
		return true, nil
	}
	if !c.WantsJSON() && c.Interactive() {
		return confirmUnsavedLoss(ctx, c, agent, opts)
	}
	return false, nil
}

// confirmUnsavedLoss is mayDiscardUnsaved at a terminal. It also asks if the machine cannot tell whether there is unsaved work.
func confirmUnsavedLoss(ctx context.Context, c *command.Call, agent *reach.Agent, opts rmOptions) (bool, error) {
	workspace, err := agent.Workspace(ctx, opts.name)
	if err != nil {
		return false, err
	}

	checkouts, err := agent.UnsavedInWorkspace(ctx, opts.name)
	switch {
	case ctx.Err() != nil:
		return false, ctx.Err()
	case err != nil:
		c.Notef("fleet: cannot look for unpushed or uncommitted work: %s", err.Error())
	case len(checkouts) == 0:
		return false, nil
	default:
		c.Notef("Workspace %s has work that exists nowhere else:", opts.name)
		printUnsavedWork(c, checkouts)
		c.Notef("To inspect it: %s", command.Quote("fleet", "shell", agent.MachineCall.DisplayName(), "--dir", workspace.Path))
	}

	c.Notef("Files that git ignores, such as .env, are deleted too.")
	agreed, err := c.Confirm(ctx, "Delete the workspace with all its files (yes/no)? ")
	if err != nil {
		return false, err
	}

	if agreed {
		// Discard only the work that the user just saw. Do not discard it if there is a cleanup script, which the user
		// may expect to push it.
		now, _ := agent.UnsavedInWorkspace(ctx, opts.name)
		hasDoubt := slices.ContainsFunc(now, func(c wire.UnsavedCheckout) bool { return c.Error != "" })
		wasShown := len(now) > 0 && slices.Equal(now, checkouts) && !hasDoubt
		return wasShown && !workspace.HasCleanupScript, nil
	}

	return false, fault.New(fault.Refused, "removal_declined", "workspace %s was not removed", opts.name).
		WithHint("to run the cleanup script and keep the files: fleet workspace clean %s %s", command.Quote(opts.machine), opts.name)
}

func printUnsavedWork(c *command.Call, checkouts []wire.UnsavedCheckout) {
	for _, checkout := range checkouts {
		c.Notef("  %s: %s", checkout.Path, command.Paragraph{Text: describeUnsaved(checkout), Indent: "    ", Verbatim: true})
	}
}

// printKeptWorkspaceHints says where the files of a removed workspace are, and how to save or delete them.
func printKeptWorkspaceHints(c *command.Call, machine string, kept wire.KeptWorkspace, hasSSHAgent bool) {
	shell := []string{"fleet", "shell", machine, "--dir", kept.Path}
	if hasSSHAgent { // git push needs it, but -A fails without one
		shell = append(shell, "-A")
	}

	c.Notef("Its files are kept until %s, or until disk space runs low, in %s", kept.KeptUntil.DisplayLocal(), kept.Path)
	c.Notef("To push or move them: %s", command.Quote(shell...))
	c.Notef("To delete them now: %s", command.Quote("fleet", "workspace", "rm", machine, kept.Name))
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

	count(checkout.UnpushedCommits, "unpushed commit", "unpushed commits")
	count(checkout.UncommittedFiles, "uncommitted file", "uncommitted files")
	count(checkout.Stashes, "stash", "stashes")
	count(checkout.FilesOutsideCheckouts, "file outside git", "files outside git")
	if checkout.Error != "" {
		parts = append(parts, "cannot check: "+checkout.Error)
	}

	return strings.Join(parts, ", ")
}
