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
	Host
	// Connected reports whether fleet-host has an open SSH connection to this alias of the SSH
	// configuration.
	Connected(alias string) bool
	// Begin is called when everything is ready to start the session. input says whether the command
	// reads standard input. Begin returns the ID for the session, and a context for it. If the client
	// cannot write the output, that context ends, and its cause is an agentclient.ErrOutput.
	Begin(ctx context.Context, input bool) (session string, within context.Context, err error)
	// Stderr returns the writer for the standard error of the session. fleet's own messages do not
	// belong there. They go to Stderr of the command.Call, because the client counts only the bytes of
	// the session.
	Stderr() io.Writer
	// Gap reports that n bytes of the session's output are missing.
	Gap(n int64)
	// Flush sends the collected output to the client.
	Flush() error
	// Stream allows much output before Begin: when there is more than fleet-host can keep, Begin is
	// called automatically. Without Stream, writing that much output before Begin is an error.
	Stream()
}

// RunFor runs a command for another process, over the connections of this process, and returns the
// exit code. args, std and p are the arguments, the streams and the SSH environment of the other
// process. If RunFor returns without having called Begin, the other process must run the command
// itself.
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

// runnable has the commands that fleet-host runs for another process: exec, and commands that only
// read. If one of the flags that are listed for a command is set, the other process runs that
// command itself.
var runnable = map[string]func(Behalf, Reach) *command.Command{
	"exec": func(b Behalf, reach Reach) *command.Command {
		reach.Behalf = b
		return unless(execCommand(reach), "t", "jsonl") // with --jsonl, this process holds back unfinished lines, which would be lost if it ended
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
		c.Sub = []*command.Command{reads(b, c.Sub[0]), unless(begins(b, c.Sub[1]))} // ls, and cat of small files; fleet-front prints the large ones, because it can continue after a lost connection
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

// reads prepares a command that only reads. Begin is called when the command has succeeded, or
// before that if the command has much output.
func reads(b Behalf, cmd *command.Command, flags ...string) *command.Command {
	cmd.Verbs = nil
	run := begins(b, cmd).Run
	cmd.Run = func(ctx context.Context, c *command.Call) error {
		b.Stream()
		return run(ctx, c)
	}
	return unless(cmd, flags...)
}

// begins makes a command call Begin after it has succeeded. If the command fails, Begin is not
// called, so the other process runs the command again and reports the error.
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

// unless makes a command fail if one of the flags is set, or if the argument that names the machine
// is missing, because flags then select several machines. After this failure, the other process
// runs the command itself.
func unless(cmd *command.Command, flags ...string) *command.Command {
	run := cmd.Run
	cmd.Run = func(ctx context.Context, c *command.Call) error {
		for _, flag := range append(flags, "no-mux", "verbose") {
			if c.Bool(flag) {
				return errors.New("--" + flag + " is set")
			}
		}
		for _, name := range append(c.StringSlice("env-file"), c.String("token-file")) {
			if name != "" && !sameEverywhere(c.File(name)) {
				return errors.New("only the other process can read " + name)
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

// rejoined is the state of a command that fleet-host began and did not finish. The zero value stands
// for a new command.
type rejoined struct {
	session string
	output  int64 // the output offset at which to continue
	signal  syscall.Signal
	input   int64  // how many bytes of standard input were read
	unsent  []byte // the last bytes that were read; the session has possibly not received them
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
			return r, fault.Usagef("--%s names a descriptor that has no input", quick.RejoinFlag)
		}
		r.unsent = make([]byte, st.Size())
		if _, err := f.ReadAt(r.unsent, 0); err != nil {
			return r, fmt.Errorf("cannot read the input that was not sent: %w", err)
		}
	}
	return r, nil
}
