package reach

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/wire"
)

// Place holds the flags that say where a process runs on a machine.
type Place struct {
	Workspace, Dir string

	dirSet bool
}

// Flags returns -w and --dir.
func (p *Place) Flags() command.Flags {
	return command.Flags{
		command.String(&p.Workspace, "w", "", "run in `WORKSPACE`").Alias("workspace"),
		command.String(&p.Dir, "dir", "", "run in `DIR`, relative to the home directory or, with -w, to the workspace").WasSet(&p.dirSet),
	}
}

// Check rejects an invalid workspace name and an empty --dir.
func (p *Place) Check() error {
	if p.Workspace != "" {
		if err := wire.CheckWorkspaceName(p.Workspace); err != nil {
			return fault.Usagef("-w: %s", err)
		}
	}
	if p.dirSet && p.Dir == "" {
		return fault.Usagef("--dir is empty")
	}
	return nil
}

func WorkspaceFlag() command.Flag {
	return command.String(nil, "w", "", "run in `WORKSPACE`").Alias("workspace")
}

func DirFlag() command.Flag {
	return command.String(nil, "dir", "", "run in `DIR`, relative to the home directory or, with -w, to the workspace")
}

// CheckPlace checks -w and --dir.
func CheckPlace(c *command.Call) error {
	if w := c.String("w"); w != "" && wire.CheckWorkspaceName(w) != nil {
		return fault.Usagef("-w: %s", wire.CheckWorkspaceName(w))
	}
	if c.IsSet("dir") && c.String("dir") == "" {
		return fault.Usagef("--dir is empty")
	}
	return nil
}

func ExecRequest(c *command.Call) (*wire.SessionRequest, error) {
	req := &wire.SessionRequest{Argv: c.Rest, Workspace: c.String("w"), Dir: c.String("dir"), Stdin: c.Bool("i") || c.Bool("t"), Env: map[string]string{}}
	if c.Bool("t") {
		req.PTY = &wire.PTY{Term: c.Getenv("TERM")}
	}
	if req.Stdin && slices.Contains(c.StringSlice("env-file"), "-") {
		return nil, fault.Usagef("--env-file - and -i cannot both read standard input")
	}
	if err := ReadEnvFiles(c, req.Env); err != nil {
		return nil, err
	}
	for _, kv := range c.StringSlice("env") {
		k, v, ok := strings.Cut(kv, "=")
		if !ok || k == "" {
			return nil, fault.Usagef("--env must be K=V")
		}
		req.Env[k] = v
	}
	return req, nil
}
