package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"syscall"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux/quick"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/wire"
)

// Behalf represents the client process on whose behalf fleet-host runs a command (see package
// quick). Until Begin succeeds, fleet-host must not start a session or change anything. If
// fleet-host ends after Begin, the client can continue the command by itself.
type Behalf interface {
	Connector
	// Connected reports whether fleet-host has an open SSH connection to the host with this alias.
	Connected(alias string) bool
	// Begin is called just before the session starts. "input" says whether the command reads standard input.
	// Begin returns the session's ID and context. If the client cannot write the output, the context is
	// canceled with agentclient.ErrOutput as its cause.
	Begin(ctx context.Context, input bool) (session string, within context.Context, err error)
	// Stderr returns the writer for the session's standard error. fleet's own messages must go to
	// command.Call.Stderr instead, because the client adds every byte written here to its output offset.
	Stderr() io.Writer
	// Gap reports that n bytes of the session's output are missing.
	Gap(n int64)
	// Flush sends the buffered output to the client.
	Flush() error
	// Stream makes fleet-host call Begin automatically when its output buffer fills up. Without Stream,
	// overflowing the buffer before Begin is an error.
	Stream()
}

// RunFor runs a command for a client process, using fleet-host's connections, and returns the exit code. args,
// std and p are the client's arguments, streams and SSH environment. If RunFor returns without calling Begin,
// the client must run the command itself.
func RunFor(ctx context.Context, b Behalf, p sshconfig.Person, args []string, std command.IO) int {
	s := &server{own: b, resolver: func(getenv func(string) string) sshconfig.Resolver {
		r := operator.SSHResolver(getenv)
		r.Person = &p
		return r
	}}
	app := &command.App{Name: "fleet", Flags: operator.CommonFlags(), Signals: true,
		Config: func() (map[string]string, error) { return operator.LoadSettings(operator.DirsOf(std.Getenv)) },
	}
	for _, word := range args {
		if make := runnable[word]; make != nil {
			app.Commands = []*command.Command{make(b, Reach{Find: fanout.Linked, Open: s.link})}
			return app.MainContext(ctx, args, std)
		}
	}
	return 0
}

// runnable lists the commands that fleet-host can run for a client: exec, and some read-only commands. An
// entry can name flags that fleet-host does not support. If one is set, the client runs the command itself.
var runnable = map[string]func(Behalf, Reach) *command.Command{
	"exec": func(b Behalf, reach Reach) *command.Command {
		reach.Behalf = b
		return unless(execCommand(reach), "t", "jsonl") // --jsonl buffers partial lines, which would be lost if fleet-host exited
	},
	"ls":       func(b Behalf, _ Reach) *command.Command { return reads(b, lsCommand(), "watch") },
	"show":     func(b Behalf, _ Reach) *command.Command { return reads(b, showCommand()) },
	"audit":    func(b Behalf, _ Reach) *command.Command { return reads(b, auditCommand()) },
	"sessions": func(b Behalf, reach Reach) *command.Command { return reads(b, sessionsCommand(reach), "watch") },
	"logs": func(b Behalf, reach Reach) *command.Command {
		return reads(b, agentLogsCommand(reach), "f", "request", "uploaded")
	},
	"file": func(b Behalf, reach Reach) *command.Command {
		c := fileCommand(reach)
		// Keep only the subcommands ls and cat. For a large file, cat is left to fleet-front, which can resume after
		// a lost connection.
		c.Sub = []*command.Command{reads(b, c.Sub[0]), unless(begins(b, c.Sub[1]))}
		return c
	},
	"host": func(b Behalf, _ Reach) *command.Command {
		c := hostCommand()
		c.Sub = []*command.Command{reads(b, c.Sub[0])} // ls
		return c
	},
	"mux": func(b Behalf, _ Reach) *command.Command {
		c := muxCommand()
		c.Sub = []*command.Command{reads(b, c.Sub[1])} // status
		return c
	},
}

// reads wraps a read-only command so that it calls Behalf.Begin when it succeeds, or earlier if its output
// fills the buffer.
func reads(b Behalf, cmd *command.Command, flags ...string) *command.Command {
	cmd.Verbs = nil
	run := begins(b, cmd).Run
	cmd.Run = func(ctx context.Context, c *command.Call) error {
		b.Stream()
		return run(ctx, c)
	}
	return unless(cmd, flags...)
}

// begins wraps a command so that it calls Behalf.Begin after the command has succeeded. Begin releases the buffered
// output to the client process. If the command fails, the client process reruns it and reports the error.
func begins(b Behalf, cmd *command.Command) *command.Command {
	run := cmd.Run
	cmd.Run = func(ctx context.Context, c *command.Call) error {
		err := run(ctx, c)
		if err == nil {
			_, _, err = b.Begin(ctx, false)
		}
		return err
	}
	return cmd
}

// unless wraps a command so that fleet-host declines it in three cases: one of `flags` is set, only the client
// process can read an input file, or a selector replaces the MACHINE argument. The client process then runs
// the command itself.
func unless(cmd *command.Command, flags ...string) *command.Command {
	run := cmd.Run
	cmd.Run = func(ctx context.Context, c *command.Call) error {
		for _, flag := range append(flags, "no-mux", "verbose") {
			if c.Bool(flag) {
				return errors.New("--" + flag + " is set")
			}
		}
		for _, name := range append(c.StringSlice("env-file"), operator.GlobalsOf(c).TokenFile) {
			if name != "" && !sameEverywhere(c.File(name)) {
				return errors.New("only the client process can read " + name)
			}
		}
		if cmd.Args != "" && cmd.Args != lsArgs && len(c.Args) == 0 {
			return errors.New("several machines are selected")
		}
		return run(ctx, c)
	}
	return cmd
}

// sameEverywhere reports whether every process reads the same content from path. It returns false for a
// FIFO, and for a path that names a file descriptor, such as /dev/stdin.
func sameEverywhere(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.Mode().IsRegular() && !strings.HasPrefix(path, "/dev/") && !strings.HasPrefix(path, "/proc/")
}

// begin connects to the agent, and then tells the client process that the session starts now.
func begin(ctx context.Context, b Behalf, a *agentclient.Client, req *wire.SessionRequest) (context.Context, error) {
	if err := a.Ready(ctx); err != nil {
		return nil, err
	}
	session, within, err := b.Begin(ctx, req.Stdin)
	req.ID = session
	return within, err
}

// rejoined holds the state needed to resume a command that fleet-host started but did not finish. It is zero
// for a new command.
type rejoined struct {
	session string
	output  int64 // the output offset at which to continue
	signal  syscall.Signal
	input   int64  // how many bytes of standard input were read
	unsent  []byte // the most recently read input, which may not have reached the session
}

// maxUnsent is the maximum length of rejoined.unsent, in bytes.
const maxUnsent = 2 << 20

// rejoins parses the value of --rejoin (see quick.RejoinFlag).
func rejoins(s string) (r rejoined, err error) {
	if s == "" {
		return r, nil
	}
	session, rest, _ := strings.Cut(s, "@")
	var numbers [4]int64
	for i, text := range strings.SplitN(rest, ":", len(numbers)) {
		if numbers[i], err = strconv.ParseInt(text, 10, 64); err != nil || numbers[i] < 0 {
			return r, fault.Usagef("--%s takes SESSION@OFFSET:SIGNAL:INPUT:FILE", quick.RejoinFlag)
		}
	}
	if !wire.IsSessionID(session) || numbers[1] > 127 {
		return r, fault.Usagef("--%s takes SESSION@OFFSET:SIGNAL:INPUT:FILE", quick.RejoinFlag)
	}
	r = rejoined{session: session, output: numbers[0], signal: syscall.Signal(numbers[1]), input: numbers[2]}
	if numbers[3] > 0 {
		f := os.NewFile(uintptr(numbers[3]), "input")
		defer f.Close()
		st, err := f.Stat()
		if err != nil || !st.Mode().IsRegular() || st.Size() > min(maxUnsent, r.input) {
			return r, fault.Usagef("--%s names a file descriptor that does not hold the unsent input", quick.RejoinFlag)
		}
		r.unsent = make([]byte, st.Size())
		if _, err := f.ReadAt(r.unsent, 0); err != nil {
			return r, fmt.Errorf("cannot read the input that was not sent: %w", err)
		}
	}
	return r, nil
}
