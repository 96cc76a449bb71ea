package file

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"syscall"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/lookup"
)

func fileCommand(via reach.Reach) *command.Command {
	return &command.Command{
		Name:    "file",
		Summary: "read and write files on a machine",
		Help: "Relative paths, and paths that begin with ~/, start in the account's home directory. With -w, relative paths start in " +
			"the workspace. Files are written atomically: after an interruption or on a full disk, a file keeps its old content.",
		Sub: []*command.Command{
			lsCommand(via),
			catCommand(via),
			writeCommand(via),
			rmCommand(via),
			watchCommand(via),
		},
	}
}

// remotePath holds what every subcommand of fleet file takes: MACHINE:PATH and -w.
type remotePath struct {
	raw       string
	workspace reach.WorkspaceFlag
}

func (p remotePath) split() (machine, path string, ok bool) {
	machine, path, ok = strings.Cut(p.raw, ":")
	return machine, path, ok && machine != ""
}

// check checks the argument and -w. mayBeHome says that the command accepts an empty PATH, and selects the hint.
func (p remotePath) check(mayBeHome bool) error {
	machine, _, ok := p.split()
	if ok {
		return cmp.Or(lookup.CheckNameOrID(machine), p.workspace.Check())
	}
	word := strings.Trim(p.raw, ":")
	f := fault.Usagef("%q is not MACHINE:PATH", p.raw)
	if mayBeHome {
		return f.WithHint("for the home directory on the machine, add a colon after the machine's name (%s:)", printable.Line(word))
	}
	return f.WithHint("write MACHINE:PATH, such as %s", command.Quote("box:"+word))
}

// checkPathNotEmpty rejects an empty PATH, which would refer to the home directory instead of a file.
func (p remotePath) checkPathNotEmpty(c *command.Call) error {
	if _, path, _ := p.split(); path == "" {
		return fault.Usagef("%q: PATH is missing", p.raw).WithHint("usage: %s", c.UsageLine)
	}
	return nil
}

// connectAndResolve returns the machine's agent, which the caller must close, and the path resolved against the workspace.
func (p remotePath) connectAndResolve(ctx context.Context, c *factory.Call, via reach.Reach) (*reach.Agent, string, error) {
	machine, path, _ := p.split()
	agent, err := via.OpenAgent(ctx, c, machine)
	if err != nil {
		return nil, "", err
	}
	path, err = p.workspace.ResolvePath(ctx, agent, path)
	if err != nil {
		agent.Close()
		return nil, "", err
	}
	return agent, path, nil
}

// ifMatchFlag is the value of --if-match.
type ifMatchFlag struct {
	etag string
	set  bool
}

func (m *ifMatchFlag) flag() command.Flag {
	const usage = "only if the file still has this `ETAG`, which ls and write print with --json; * matches any existing file"
	return command.String(&m.etag, "if-match", "", usage).TrackSet(&m.set)
}

// check rejects an empty --if-match, which a script might pass after failing to get an ETag. Without this check, fleet
// would change the file unconditionally.
func (m ifMatchFlag) check() error {
	if m.set && m.etag == "" {
		return fault.Usagef("--if-match is empty")
	}
	return nil
}

// quietOnClosedPipe replaces the error for a closed output pipe with the exit code for SIGPIPE.
func quietOnClosedPipe(err error) error {
	if errors.Is(err, syscall.EPIPE) {
		return &command.SilentExit{Status: 128 + int(syscall.SIGPIPE)}
	}
	return err
}
