package cli

import (
	"context"
	"strings"

	ufcli "github.com/urfave/cli/v2"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

// workspacePathFlag is -w for the commands that work on files.
func workspacePathFlag() ufcli.Flag {
	return &ufcli.StringFlag{Name: "w", Aliases: []string{"workspace"}, Usage: "start relative paths on a machine in `WORKSPACE`"}
}

// checkWorkspaceFlag refuses an invalid -w. An empty variable in a script must not select the home
// directory.
func checkWorkspaceFlag(c *command.Call) error {
	if err := wire.CheckWorkspaceName(c.String("w")); err != nil && c.IsSet("w") {
		return fault.Usagef("-w: %s", err)
	}
	return nil
}

// inWorkspace applies -w to a path on a machine. It does not clean the path, because a final / or /.
// has a meaning.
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

// showPrepare returns the context for starting a session. If the command c runs on a terminal, the person
// then sees the output of the workspace's prepare script. Standard output decides, because fleet-host
// knows only whether that stream of its client is a terminal.
func showPrepare(ctx context.Context, c *command.Call, o *fanout.One) context.Context {
	if c.String("w") == "" || c.WantsJSON() || !command.IsTerminal(c.Stdout) {
		return ctx
	}
	return agentclient.FollowPrepare(ctx, o.Stderr.Lines(), func() {
		o.Notef("fleet: waiting for workspace %s; the agent seems too old to show the output of the prepare script\nhint: fleet update %s",
			c.String("w"), command.Quote(o.Label()))
	})
}
