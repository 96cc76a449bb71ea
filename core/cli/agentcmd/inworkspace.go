package agentcmd

import (
	"context"
	"strings"

	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
)

// workspaceFlag is the value of -w in the commands that take paths on a machine.
type workspaceFlag struct {
	name string
	set  bool
}

func (w *workspaceFlag) flag() command.Flag {
	return w.flagWithUsage("treat paths on the machine as relative to `WORKSPACE`, unless they are absolute")
}

func (w *workspaceFlag) flagWithUsage(usage string) command.Flag {
	return command.String(&w.name, "w", "", usage).Alias("workspace").WasSet(&w.set)
}

// check rejects an invalid or empty -w. Otherwise, an unset variable in a script would silently select the home
// directory.
func (w workspaceFlag) check() error {
	if err := wire.CheckWorkspaceName(w.name); err != nil && w.set {
		return fault.Usagef("-w: %s", err)
	}
	return nil
}

// resolve resolves a remote path against the workspace. It does not clean the path, because a trailing "/" or "/." is
// significant.
func (w workspaceFlag) resolve(ctx context.Context, agent *reach.Agent, path string) (string, error) {
	if w.name == "" || strings.HasPrefix(path, "/") || strings.HasPrefix(path+"/", "~/") {
		return path, nil
	}
	workspace, err := agent.Workspace(ctx, w.name)
	if err != nil {
		return "", err
	}
	return workspace.Path + "/" + path, nil
}

// showPrepare returns a context that makes fleet copy the output of a workspace's prepare script to stderr in
// interactive use. To detect interactive use, it tests stdout rather than stderr, because fleet-host knows only
// whether its client's stdout is a terminal. c is the whole command, and "one" is its part for one machine.
func showPrepare(ctx context.Context, c *command.Call, one *fanout.One, workspace string) context.Context {
	if workspace == "" || c.WantsJSON() || !command.IsTerminal(c.Stdout) {
		return ctx
	}
	return agentclient.FollowPrepare(ctx, one.Stderr.Lines(), func() {
		one.Notef("fleet: waiting for workspace %s; the agent seems too old to show the output of the prepare script\nhint: fleet update %s",
			workspace, command.Quote(one.Label()))
	})
}
