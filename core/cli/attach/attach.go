package attach

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux/quick"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire/frame"
)

// Streams selects what this process forwards to a session. The session's output is always received.
type Streams struct {
	Session *string // the ID of the session, for messages
	Input   bool    // pass standard input to the session
	Pty     bool    // the session has a terminal
	HadPTY  bool    // the session has or had a terminal, so its output may change terminal modes
	Signals bool    // pass the first interrupt to the command
}

// Run connects the local standard streams to a session, and converts the session's result to an exit
// code. On an interrupt, it either forwards the signal, or disconnects and leaves the command running.
func Run(parent context.Context, o *fanout.One, t reach.Target, with Streams, run func(context.Context, agentclient.Attachment) (*frame.ExitStatus, error)) error {
	c := o.Call
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	defer cancel(nil)
	forward, stop := signals(c, with.Signals, cancel)
	defer stop()
	if err := parent.Err(); err != nil {
		return err // the interrupt came before the command was started
	}
	at := agentclient.Attachment{Machine: command.Quote(t.Name()), Stdout: o.Out, Stderr: o.Err, Signals: forward, Terminal: command.IsTerminal(c.Stdout),
		StderrTerminal: command.IsTerminal(c.Stderr), Notice: reach.ConnectionNotes(c, t),
		Lost: func(from, to int64) {
			c.Notef("fleet: %d bytes of output are missing, because the machine has deleted them", to-from)
		}}
	if with.Input {
		at.Stdin = c.Stdin
	}
	modes := &modeTracker{w: at.Stdout}
	if at.Terminal && (with.Pty || with.HadPTY) {
		at.Stdout = modes
	}
	restore := func() {}
	if with.Pty && command.IsTerminal(c.Stdin) {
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
	if OutputClosed(err) {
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
		c.Notef("\nfleet: %s\nto return: %s", cause, attachLine(c, t, *with.Session))
		return nil
	case cause != nil:
		return fault.New(fault.Interrupted, fault.CodeCanceled, "interrupted; the session goes on").WithHint("to return to the session, run: %s", attachLine(c, t, *with.Session))
	}
	switch f := fault.Of(err); {
	case err != nil && f.Code == agentclient.CodeInputLost:
		return f.WithHint("the session goes on; to see its output, run: fleet attach %s %s", command.Quote(t.Name()), *with.Session)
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
func attachLine(c *command.Call, t reach.Target, session string) string {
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

// OutputClosed reports whether the reader of fleet's output has closed the pipe, as head does.
func OutputClosed(err error) bool {
	return errors.Is(err, agentclient.ErrOutput) && errors.Is(err, syscall.EPIPE)
}
