package reach

import (
	"context"
	"strings"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
)

// WorkspaceFlag is the value of -w in the commands that take paths on a machine.
type WorkspaceFlag struct {
	Name  string
	Given bool
}

func (w *WorkspaceFlag) Flag() command.Flag {
	return w.FlagWithUsage("treat paths on the machine as relative to `WORKSPACE`, unless they are absolute")
}

func (w *WorkspaceFlag) FlagWithUsage(usage string) command.Flag {
	return command.String(&w.Name, "w", "", usage).Alias("workspace").TrackSet(&w.Given)
}

// Check rejects an invalid or empty -w. Otherwise, an unset variable in a script would silently select the home
// directory.
func (w WorkspaceFlag) Check() error {
	if err := wire.CheckWorkspaceName(w.Name); err != nil && w.Given {
		return fault.Usagef("-w: %s", err)
	}
	return nil
}

// ResolvePath resolves a remote path against the workspace. It does not clean the path, because a trailing "/" or "/." is
// significant.
func (w WorkspaceFlag) ResolvePath(ctx context.Context, agent *Agent, path string) (string, error) {
	if !w.AppliesTo(path) {
		return path, nil
	}
	workspace, err := agent.Workspace(ctx, w.Name)
	if err != nil {
		return "", err
	}
	return workspace.Path + "/" + path, nil
}

// AppliesTo reports whether a path is relative to the workspace.
func (w WorkspaceFlag) AppliesTo(path string) bool {
	return w.Name != "" && !strings.HasPrefix(path, "/") && !strings.HasPrefix(path+"/", "~/")
}

// WithPrepareScriptOutput returns a context that makes fleet copy the output of a workspace's prepare script to stderr in
// interactive use. To detect interactive use, it tests stdout rather than stderr, because the mux knows only
// whether its client's stdout is a terminal. c is the whole command, and "one" is its part for one machine.
func WithPrepareScriptOutput(ctx context.Context, c *command.Call, one *fanout.MachineCall, workspace string) context.Context {
	if workspace == "" || c.WantsJSON() || !command.IsTerminal(c.Stdout) {
		return ctx
	}
	return agentclient.WithPrepareOutput(ctx, one.Stderr.ProgramOutputWriter())
}
