package agentcmd

import (
	"context"
	"strings"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

// workspacePathFlag returns the -w flag for the commands that work on files.
func workspacePathFlag() command.Flag {
	return command.String(nil, "w", "", "treat paths on the machine as relative to `WORKSPACE`, unless they are absolute").Alias("workspace")
}

// checkWorkspaceFlag rejects an invalid or empty -w. Otherwise, an unset variable in a script would silently
// select the home directory.
func checkWorkspaceFlag(c *command.Call) error {
	if err := wire.CheckWorkspaceName(c.String("w")); err != nil && c.IsSet("w") {
		return fault.Usagef("-w: %s", err)
	}
	return nil
}

// inWorkspace resolves a remote path against the -w workspace. It does not clean the path, because a trailing
// "/" or "/." is significant.
func inWorkspace(ctx context.Context, c *command.Call, a *agentclient.Client, path string) (string, error) {
	if c.String("w") == "" || strings.HasPrefix(path, "/") || strings.HasPrefix(path+"/", "~/") {
		return path, nil
	}
	w, err := a.Workspace(ctx, c.String("w"))
	if err != nil {
		return "", err
	}
	return w.Path + "/" + path, nil
}

// showPrepare returns a context that makes fleet copy the output of a workspace's prepare script to stderr in
// interactive use. To detect interactive use, it tests stdout rather than stderr, because fleet-host knows only
// whether its client's stdout is a terminal.
func showPrepare(ctx context.Context, c *command.Call, o *fanout.One) context.Context {
	if c.String("w") == "" || c.WantsJSON() || !command.IsTerminal(c.Stdout) {
		return ctx
	}
	return agentclient.FollowPrepare(ctx, o.Stderr.Lines(), func() {
		o.Notef("fleet: waiting for workspace %s; the agent seems too old to show the output of the prepare script\nhint: fleet update %s",
			c.String("w"), command.Quote(o.Label()))
	})
}
