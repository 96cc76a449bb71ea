package agentcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/attach"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux/quick"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/core/wire/frame"
)

func execCommand(via reach.Reach) *command.Command {
	spec := fanout.Spec{Does: "run the command", Linked: true, FailureExit: fault.ExecFailure}
	return &command.Command{Name: "exec", Mux: command.Mux{Begins: command.BeginsItself, Only: execInMux},
		Args: "MACHINE|SELECTOR -- CMD…", Summary: "run a command on a machine",
		Help: `fleet starts CMD without a shell and passes its arguments unchanged. For pipes and other shell
syntax, use sh -c 'CMD'. Without -i, standard input is /dev/null.

The exit code is that of the command, or 128 plus the number of the signal that ended it, or
255 if fleet itself failed. Background processes that the command leaves behind continue,
but fleet stops reading their output a second after the command ends.

The command continues if the connection is lost. It gets SIGTERM if nobody reads its output
any more, as in a pipe to head.

With several machines, each line of output starts with the machine's name, and the exit code
is 3 if some failed. The first interrupt is passed to the command on every machine, and fleet
starts no further machine. The second interrupt leaves the commands running. With -i, fleet
first reads all input, up to 64 MiB, and then gives it to every machine.

With --jsonl, output is {"machine","name","stream","data"}, with data_b64 instead of data if
it is not UTF-8. The result of a machine, with the exit code, follows its output.`,
		Max: 1, Rest: command.RestRequired, Instead: fanout.Selectors(), FailureExit: fault.ExecFailure,
		Flags: append(append(command.JSONFlags(true),
			command.Bool(nil, "t", "run the command in a terminal; implies -i"),
			command.Bool(nil, "i", "pass standard input to the command"),
			forwardAgentFlag(), reach.WorkspaceFlag(), reach.DirFlag(),
			command.Strings(nil, "env", "set the environment variable `K=V`; may be given more than once").KeepSpace(),
			command.Strings(nil, "env-file", reach.EnvFileUsage).KeepSpace(),
			command.Bool(nil, "detach", "print the session ID and do not wait"),
			command.String(nil, quick.RejoinFlag, "", "reattach at `SESSION@OFFSET` to a session that this command has already started").Hidden(),
		), spec.Flags()...),
		Run: func(ctx context.Context, c *command.Call) error {
			spec := spec
			spec.Streams = !c.Bool("detach")
			sel, err := spec.Parse(c)
			if err != nil {
				return err
			}
			if err := checkExec(c, sel.Many()); err != nil {
				return err
			}
			req, err := reach.ExecRequest(c)
			if err != nil {
				return err
			}
			machines, err := sel.Machines(ctx, c, via.Find)
			if err != nil {
				return err
			}
			if sel.Many() && !req.Stdin && !c.WantsJSON() && hasUnreadFile(c) {
				c.Notef("fleet: the machines do not get your standard input; add -i to send it")
			}
			var input []byte
			if sel.Many() && req.Stdin && len(machines) > 0 && !c.Bool("dry-run") {
				if input, err = sharedInput(c); err != nil {
					return err
				}
			}
			return sel.Each(ctx, c, machines, reach.PerAgent(via, func(ctx context.Context, o *fanout.One, t reach.Target, a *agentclient.Client) (fanout.Outcome, error) {
				if sel.Many() {
					o.Stdin = bytes.NewReader(input)
				}
				return execOn(showPrepare(ctx, c, o), via.Behalf, o, t, a, *req)
			}), nil)
		}}
}

// checkExec rejects conflicting flags.
func checkExec(c *command.Call, many bool) error {
	switch {
	case c.Bool("t") && c.Bool("detach"):
		return fault.Usagef("-t and --detach exclude each other")
	case c.Bool("i") && c.Bool("detach"):
		return fault.Usagef("-i and --detach exclude each other")
	case c.Bool("forward-agent") && c.Bool("detach"):
		return fault.Usagef("-A and --detach exclude each other")
	case many && c.Bool("t"):
		return fault.Usagef("-t works with a single machine only")
	case c.Bool("t") && c.JSONLines:
		return fault.Usagef("-t and --jsonl exclude each other")
	case many && c.JSON && !c.Bool("detach"):
		return fault.Usagef("--json cannot show the output of several machines").WithHint("use --jsonl to print the output while the commands run")
	}
	return reach.CheckPlace(c)
}

func execOn(ctx context.Context, behalf reach.Behalf, o *fanout.One, t reach.Target, a *agentclient.Client, req wire.SessionRequest) (fanout.Outcome, error) {
	before, err := rejoins(o.String(quick.RejoinFlag))
	if err != nil {
		return fanout.Outcome{}, err
	}
	if req.ID = before.session; req.ID == "" {
		req.ID = wire.NewSessionID()
	}
	req.Env = sessionEnv(t, req.Env)
	if o.Bool("detach") {
		return detached(ctx, behalf, a, req)
	}
	return remoteExit(attach.Run(ctx, o, t, attach.Streams{Session: &req.ID, Input: req.Stdin, Pty: req.PTY != nil, Signals: true}, func(ctx context.Context, at agentclient.Attachment) (*frame.ExitStatus, error) {
		if req.PTY != nil {
			req.PTY.Rows, req.PTY.Cols = at.Size.Rows, at.Size.Cols
		}
		at.From, at.Input, at.Unsent = before.output, before.input, before.unsent
		if before.signal != 0 {
			// This signal arrived before fleet-host died, and may not have reached the command. Raise it again, so
			// that this process's handler forwards it.
			syscall.Kill(os.Getpid(), before.signal)
		}
		within := ctx
		if behalf != nil {
			var err error
			if within, err = reach.Begin(ctx, behalf, a, &req); err != nil {
				return nil, err
			}
			at.Stderr, at.Settle = behalf.Stderr(), behalf.Flush
			say := at.Lost
			at.Lost = func(from, to int64) {
				behalf.Gap(to - from)
				say(from, to)
			}
		}
		stop, err := forwardAgent(within, o.Call, t, a, req.ID, req.Env)
		if err != nil {
			return nil, err
		}
		defer stop()
		id, exit, err := a.Run(within, req, at)
		if cause := context.Cause(within); err != nil && errors.Is(cause, agentclient.ErrOutput) {
			err = cause
		}
		if attach.OutputClosed(err) {
			return endUnread(ctx, a, id)
		}
		return exit, err
	}))
}

// detached starts a session without attaching to it, and prints the session ID.
func detached(ctx context.Context, behalf reach.Behalf, a *agentclient.Client, req wire.SessionRequest) (fanout.Outcome, error) {
	if behalf != nil {
		if _, err := reach.Begin(ctx, behalf, a, &req); err != nil {
			return fanout.Outcome{}, err
		}
	}
	s, err := a.Create(ctx, req)
	if err != nil {
		return fanout.Outcome{}, err
	}
	return fanout.Outcome{Document: s, Words: s.ID, Show: func(c *command.Call) error {
		_, err := c.Stdout.Println(s.ID)
		return err
	}}, nil
}

// unreadPatience is the timeout for terminating a command after fleet's output pipe has been closed.
const unreadPatience = 10 * time.Second

// endUnread terminates the remote command after fleet's output pipe has been closed, and returns the exit code
// that a shell would report for SIGPIPE. It sends SIGTERM instead of SIGPIPE. Many programs ignore SIGPIPE and
// rely on a write error, but the remote command's writes still succeed.
func endUnread(ctx context.Context, a *agentclient.Client, id string) (*frame.ExitStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, unreadPatience)
	defer cancel()
	if _, err := a.Signal(ctx, id, "TERM"); err != nil {
		var refused *agentclient.Error
		if !errors.As(err, &refused) { // if the agent refuses the signal, the command has ended already
			return nil, fmt.Errorf("cannot end session %s after the output pipe was closed: %w", id, err)
		}
	}
	var exit frame.ExitStatus
	exit.Code = 128 + int(syscall.SIGPIPE)
	return &exit, nil
}

func shellCommand(via reach.Reach) *command.Command {
	return &command.Command{Name: "shell", Args: "MACHINE", Summary: "open a login shell on a machine",
		Help: "To disconnect, press Enter and then type ~. (a tilde and a period). The shell keeps running, and you can return to it with fleet attach. Without a terminal, the shell reads commands from standard input. The exit code is that of the shell.",
		Min:  1, Max: 1, FailureExit: fault.ExecFailure,
		Flags: command.Flags{forwardAgentFlag(), reach.WorkspaceFlag(), reach.DirFlag()},
		Run: func(ctx context.Context, c *command.Call) error {
			terminal := command.IsTerminal(c.Stdin)
			if err := reach.CheckPlace(c); err != nil {
				return err
			}
			return reach.WithAgent(ctx, c, via, func(o *fanout.One, t reach.Target, a *agentclient.Client) error {
				req := wire.SessionRequest{ID: wire.NewSessionID(), Shell: true, Env: sessionEnv(t, nil), Workspace: c.String("w"), Dir: c.String("dir")}
				return attach.Run(ctx, o, t, attach.Streams{Session: &req.ID, Input: true, Pty: terminal, Signals: true}, func(ctx context.Context, at agentclient.Attachment) (*frame.ExitStatus, error) {
					if terminal {
						req.PTY = &wire.PTY{Term: c.Getenv("TERM"), Rows: at.Size.Rows, Cols: at.Size.Cols}
					}
					stop, err := forwardAgent(ctx, c, t, a, req.ID, req.Env)
					if err != nil {
						return nil, err
					}
					defer stop()
					_, exit, err := a.Run(showPrepare(ctx, c, o), req, at)
					return exit, err
				})
			})
		}}
}

func attachCommand(via reach.Reach) *command.Command {
	return &command.Command{Name: "attach", Args: "MACHINE SESSION", Summary: "connect to a session and show its output",
		Help: `fleet shows all output that the machine keeps, or the output after the offset --from. The
machine keeps the last 64 MiB of a running session. It keeps the latest ended sessions for a
week. While somebody follows a command, as fleet exec does, the command waits at that limit
until its output is read, so that no output is lost.

On a terminal, or with -i, fleet passes input to the session, and Enter followed by ~. disconnects. An
interrupt also disconnects and does not end the session. Use fleet kill to end it.`,
		Min: 2, Max: 2, FailureExit: fault.ExecFailure,
		Flags: command.Flags{
			command.Int[int64](nil, "from", 0, "start at output offset `N`; -1 shows only new output"),
			command.Bool(nil, "i", "pass standard input to the session"),
			forwardAgentFlag(),
		},
		Run: func(ctx context.Context, c *command.Call) error {
			if err := checkSession(c.Arg(1)); err != nil {
				return err
			}
			if c.Int64("from") < -1 {
				return fault.Usagef("--from %d is invalid: give an offset of 0 or more, or -1 for new output only", c.Int64("from"))
			}
			return reach.WithAgent(ctx, c, via, func(o *fanout.One, t reach.Target, a *agentclient.Client) error {
				id := c.Arg(1)
				s, err := a.Session(ctx, id)
				if err != nil {
					return err
				}
				running := s.State == wire.SessionRunning
				input := running && (c.Bool("i") || command.IsTerminal(c.Stdin))
				return attach.Run(ctx, o, t, attach.Streams{Session: &id, Input: input, Pty: running && s.PTY, HadPTY: s.PTY}, func(ctx context.Context, at agentclient.Attachment) (*frame.ExitStatus, error) {
					env := map[string]string{}
					stop, err := forwardAgent(ctx, c, t, a, id, env)
					if err != nil {
						return nil, err
					}
					if c.Bool("forward-agent") && input {
						c.Notef("if the session started without -A, run this command in the session: export SSH_AUTH_SOCK=%s", command.Quote(env["SSH_AUTH_SOCK"]))
					}
					defer stop()
					exit, _, err := a.Attach(ctx, id, c.Int64("from"), at)
					return exit, err
				})
			})
		}}
}

// execInMux reports whether the mux may run the call. --jsonl buffers partial lines, which would be lost if the mux
// exited.
func execInMux(c *command.Call) bool {
	for _, name := range c.StringSlice("env-file") {
		if name != "" && !reach.SameEverywhere(c.File(name)) {
			return false
		}
	}
	return len(c.Args) > 0 && !c.Bool("t") && !c.JSONLines
}
