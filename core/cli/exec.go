package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux/quick"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/core/wire/frame"
)

func execCommand(reach Reach) *command.Command {
	spec := fanout.Spec{Does: "run the command", Linked: true, FailureExit: fault.ExecFailure}
	return &command.Command{Name: "exec", Group: groupReach, Args: "MACHINE|SELECTOR -- CMD…", Summary: "run a command on a machine",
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
			forwardAgentFlag(), workspaceFlag(), dirFlag(),
			command.Strings(nil, "env", "set the environment variable `K=V`; may be given more than once").KeepSpace(),
			command.Strings(nil, "env-file", envFileUsage).KeepSpace(),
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
			req, err := execRequest(c)
			if err != nil {
				return err
			}
			machines, err := sel.Machines(ctx, c, reach.Find)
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
			return sel.Each(ctx, c, machines, reached(reach, func(ctx context.Context, o *fanout.One, t Target, a *agentclient.Client) (fanout.Outcome, error) {
				if sel.Many() {
					o.Stdin = bytes.NewReader(input)
				}
				return execOn(showPrepare(ctx, c, o), reach.Behalf, o, t, a, *req)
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
	return checkPlace(c)
}

func workspaceFlag() command.Flag {
	return command.String(nil, "w", "", "run in `WORKSPACE`").Alias("workspace")
}

func dirFlag() command.Flag {
	return command.String(nil, "dir", "", "run in `DIR`, relative to the home directory or, with -w, to the workspace")
}

// checkPlace checks -w and --dir.
func checkPlace(c *command.Call) error {
	if w := c.String("w"); w != "" && wire.CheckWorkspaceName(w) != nil {
		return fault.Usagef("-w: %s", wire.CheckWorkspaceName(w))
	}
	if c.IsSet("dir") && c.String("dir") == "" {
		return fault.Usagef("--dir is empty")
	}
	return nil
}

func execOn(ctx context.Context, behalf Behalf, o *fanout.One, t Target, a *agentclient.Client, req wire.SessionRequest) (fanout.Outcome, error) {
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
	return remoteExit(attached(ctx, o, t, streams{session: &req.ID, input: req.Stdin, pty: req.PTY != nil, signals: true}, func(ctx context.Context, at agentclient.Attachment) (*frame.ExitStatus, error) {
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
			if within, err = begin(ctx, behalf, a, &req); err != nil {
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
		if unread(err) {
			return endUnread(ctx, a, id)
		}
		return exit, err
	}))
}

// detached starts a session without attaching to it, and prints the session ID.
func detached(ctx context.Context, behalf Behalf, a *agentclient.Client, req wire.SessionRequest) (fanout.Outcome, error) {
	if behalf != nil {
		if _, err := begin(ctx, behalf, a, &req); err != nil {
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

// unread reports whether the reader of fleet's output has closed the pipe, as head does.
func unread(err error) bool {
	return errors.Is(err, agentclient.ErrOutput) && errors.Is(err, syscall.EPIPE)
}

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

func execRequest(c *command.Call) (*wire.SessionRequest, error) {
	req := &wire.SessionRequest{Argv: c.Rest, Workspace: c.String("w"), Dir: c.String("dir"), Stdin: c.Bool("i") || c.Bool("t"), Env: map[string]string{}}
	if c.Bool("t") {
		req.PTY = &wire.PTY{Term: c.Getenv("TERM")}
	}
	if req.Stdin && slices.Contains(c.StringSlice("env-file"), "-") {
		return nil, fault.Usagef("--env-file - and -i cannot both read standard input")
	}
	if err := readEnvFiles(c, req.Env); err != nil {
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

func shellCommand(reach Reach) *command.Command {
	return &command.Command{Name: "shell", Group: groupReach, Args: "MACHINE", Summary: "open a login shell on a machine",
		Help: "To disconnect, press Enter and then type ~. (a tilde and a period). The shell keeps running, and you can return to it with fleet attach. Without a terminal, the shell reads commands from standard input. The exit code is that of the shell.",
		Min:  1, Max: 1, FailureExit: fault.ExecFailure,
		Flags: command.Flags{forwardAgentFlag(), workspaceFlag(), dirFlag()},
		Run: func(ctx context.Context, c *command.Call) error {
			terminal := command.IsTerminal(c.Stdin)
			if err := checkPlace(c); err != nil {
				return err
			}
			return with(ctx, c, reach, func(o *fanout.One, t Target, a *agentclient.Client) error {
				req := wire.SessionRequest{ID: wire.NewSessionID(), Shell: true, Env: sessionEnv(t, nil), Workspace: c.String("w"), Dir: c.String("dir")}
				return attached(ctx, o, t, streams{session: &req.ID, input: true, pty: terminal, signals: true}, func(ctx context.Context, at agentclient.Attachment) (*frame.ExitStatus, error) {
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

func attachCommand(reach Reach) *command.Command {
	return &command.Command{Name: "attach", Group: groupReach, Args: "MACHINE SESSION", Summary: "connect to a session and show its output",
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
			return with(ctx, c, reach, func(o *fanout.One, t Target, a *agentclient.Client) error {
				id := c.Arg(1)
				s, err := a.Session(ctx, id)
				if err != nil {
					return err
				}
				running := s.State == wire.SessionRunning
				input := running && (c.Bool("i") || command.IsTerminal(c.Stdin))
				return attached(ctx, o, t, streams{session: &id, input: input, pty: running && s.PTY, hadPTY: s.PTY}, func(ctx context.Context, at agentclient.Attachment) (*frame.ExitStatus, error) {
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

// streams selects what this process forwards to a session. The session's output is always received.
type streams struct {
	session *string // the ID of the session, for messages
	input   bool    // pass standard input to the session
	pty     bool    // the session has a terminal
	hadPTY  bool    // the session has or had a terminal, so its output may change terminal modes
	signals bool    // pass the first interrupt to the command
}

// attached connects the local standard streams to a session, and converts the session's result to an exit
// code. On an interrupt, it either forwards the signal, or disconnects and leaves the command running.
func attached(parent context.Context, o *fanout.One, t Target, with streams, run func(context.Context, agentclient.Attachment) (*frame.ExitStatus, error)) error {
	c := o.Call
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	defer cancel(nil)
	forward, stop := signals(c, with.signals, cancel)
	defer stop()
	if err := parent.Err(); err != nil {
		return err // the interrupt came before the command was started
	}
	at := agentclient.Attachment{Machine: command.Quote(t.Name()), Stdout: o.Out, Stderr: o.Err, Signals: forward, Terminal: command.IsTerminal(c.Stdout),
		StderrTerminal: command.IsTerminal(c.Stderr), Notice: connections(c, t),
		Lost: func(from, to int64) {
			c.Notef("fleet: %d bytes of output are missing, because the machine has deleted them", to-from)
		}}
	if with.input {
		at.Stdin = c.Stdin
	}
	modes := &modeTracker{w: at.Stdout}
	if at.Terminal && (with.pty || with.hadPTY) {
		at.Stdout = modes
	}
	restore := func() {}
	if with.pty && command.IsTerminal(c.Stdin) {
		var err error
		if restore, err = terminal(c, &at, cancel); err != nil {
			return err
		}
		at.Notice = func(text string) { // a terminal in raw mode needs \r\n
			c.Stderr.Printf("fleet: %s: %s\r\n", t.Name(), text)
		}
	}
	// Catch SIGPIPE, so that writing to a closed pipe returns an error instead of killing this process. fleet
	// still has to terminate the command and restore the terminal.
	broken := make(chan os.Signal, 1)
	signal.Notify(broken, syscall.SIGPIPE)
	defer signal.Stop(broken)
	exit, err := untilLeft(ctx, func() (*frame.ExitStatus, error) { return run(ctx, at) })
	restore() // leave raw mode first, or the messages below would be misaligned
	// Reset the terminal modes only after a failure, because commands such as tput change them on purpose.
	if err != nil || exit.Gone || exit.Code != 0 {
		modes.reset()
	}
	if unread(err) {
		c.Notef("fleet: %s: the output pipe was closed; the session goes on", t.Name())
		return &command.Exit{Status: 128 + int(syscall.SIGPIPE)}
	}
	switch cause := context.Cause(ctx); {
	case err == nil:
	case errors.Is(cause, errTerminal):
		return cause
	case errors.Is(err, agentclient.ErrInterrupted), errors.Is(err, agentclient.ErrNotBegun), errors.Is(err, agentclient.ErrUnknown):
		return fault.New(fault.Interrupted, fault.CodeCanceled, "%w", err)
	case errors.Is(cause, agentclient.ErrDetached):
		c.Notef("\nfleet: %s\nto return: %s", cause, attachLine(c, t, *with.session))
		return nil
	case cause != nil:
		return fault.New(fault.Interrupted, fault.CodeCanceled, "interrupted; the session goes on").WithHint("to return to the session, run: %s", attachLine(c, t, *with.session))
	}
	switch f := fault.Of(err); {
	case err != nil && f.Code == agentclient.CodeInputLost:
		return f.WithHint("the session goes on; to see its output, run: fleet attach %s %s", command.Quote(t.Name()), *with.session)
	case err != nil:
		return err
	case exit.Gone:
		return fault.New(fault.Failure, "session_gone", "the process that ran the session is gone; the exit code is not known")
	case exit.Error != "":
		c.Notef("fleet: %s: %s", t.Name(), exit.Error)
		if exit.Code == noProgram && len(c.Rest) == 1 && strings.ContainsAny(c.Rest[0], " \t\n|&;<>()$`*?~") {
			c.Notef("hint: fleet starts the command without a shell; to use one:\n      fleet exec %s -- sh -c %s", command.Quote(t.Name()), command.Quote(c.Rest[0]))
		}
	}
	if exit.Code != 0 {
		return &command.Exit{Status: exit.Code}
	}
	return nil
}

// attachLine returns the command line for reattaching to a session.
func attachLine(c *command.Call, t Target, session string) string {
	line := "fleet attach "
	if c.Bool("forward-agent") {
		line += "-A "
	}
	return line + command.Quote(t.Name()) + " " + session
}

// noProgram is the shell's exit code for "command not found".
const noProgram = 127

// lastWrite is how long fleet waits for a pending write to finish after disconnecting from the session.
const lastWrite = 2 * time.Second

// untilLeft calls run() and returns its result. Once the context ends, untilLeft waits at most lastWrite,
// because run() may be stuck writing to a full pipe. The abandoned goroutine ends when the process exits
// shortly afterwards.
func untilLeft(ctx context.Context, run func() (*frame.ExitStatus, error)) (exit *frame.ExitStatus, err error) {
	ended := make(chan struct{})
	var got *frame.ExitStatus
	var failed error
	go func() {
		defer close(ended)
		got, failed = run()
	}()
	select {
	case <-ended:
		return got, failed
	case <-ctx.Done():
	}
	t := time.NewTimer(lastWrite)
	defer t.Stop()
	select {
	case <-ended:
		return got, failed
	case <-t.C:
		return nil, ctx.Err()
	}
}

// signals installs a handler that calls cancel() on every interrupt. If `first` is true, the first interrupt
// goes to the returned channel instead, to be forwarded to the remote command.
func signals(c *command.Call, first bool, cancel context.CancelCauseFunc) (<-chan string, func()) {
	got, out, done := make(chan os.Signal, 4), make(chan string, 4), make(chan struct{})
	stop := c.Signals(got, quick.Signals()...)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		var last os.Signal
		var at time.Time
		for {
			select {
			case <-done:
				return
			case s := <-got:
				if s == last && time.Since(at) < quick.Twice {
					continue
				}
				again := last != nil
				last, at = s, time.Now()
				if again || !first || s == syscall.SIGHUP { // SIGHUP always disconnects, because the terminal is gone
					cancel(context.Canceled)
					continue
				}
				out <- strings.TrimPrefix(unix.SignalName(s.(syscall.Signal)), "SIG")
			}
		}
	}()
	return out, func() {
		stop()
		close(done)
		<-ended
	}
}
