package attach

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/system/interrupt"
	"fleet.example/fleet/core/workstation/lookup"
)

// named is a Target that has only a name.
type named struct{ reach.Target }

func (named) Name() string { return "web-1" }

func TestShellSyntaxWithoutShellGetsHint(t *testing.T) {
	for word, want := range map[string]string{
		"ls | wc -l": "fleet: web-1: no such program\nhint: fleet runs the command without a shell; to use one:\n      fleet exec web-1 --dir app -- sh -c 'ls | wc -l'\n",
		"lss":        "fleet: web-1: no such program\n",
	} {
		exit, said := execEndingWith(word, frame.ExitStatus{Code: 127, StartError: "no such program"})
		if exit != 127 || said != want {
			t.Errorf("%s: exit %d, %q", word, exit, said)
		}
	}
}

func TestShutdownIsNotSuccess(t *testing.T) {
	for want, status := range map[int]frame.ExitStatus{
		143: {EndedByShutdown: true},
		129: {EndedByShutdown: true, SessionExit: wire.SessionExit{Code: 129}},
		1:   {EndedByShutdown: true, SessionHostGone: true},
	} {
		if exit, said := execEndingWith("job", status); exit != want || !strings.Contains(said, "a shutdown or reboot") {
			t.Errorf("%+v: exit %d, %q", status, exit, said)
		}
	}
}

// execEndingWith returns the exit code and the standard error of a command whose session ends with this status.
func execEndingWith(word string, status frame.ExitStatus) (int, string) {
	flags := command.Flags{command.String(new(string), "dir", "", "run in `DIR`")}
	app := &command.App{Name: "fleet", Commands: []*command.Command{
		{Name: "exec", MaxArgs: 1, RestMode: command.RestRequired, Flags: flags, Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			return Run(ctx, &reach.Agent{Target: named{}, MachineCall: fanout.NewMachineCall(c, lookup.Machine{})},
				Options{}, func(context.Context, agentclient.Attachment) (*frame.ExitStatus, error) {
					return &status, nil
				})
		})},
	}}

	var errOut strings.Builder
	exit := app.Main([]string{"fleet", "exec", "web-1", "--dir", "app", "--", word},
		command.IO{Stdin: strings.NewReader(""), Stdout: &strings.Builder{}, Stderr: &errOut, Getenv: os.Getenv})
	return exit, errOut.String()
}

// keyboardOnly is a terminal that fleet can neither read nor put in raw mode.
type keyboardOnly struct{ io.Reader }

func (keyboardOnly) TerminalWidth() int { return 80 }

func TestQueriesReachNoTerminalThatKeepsItsKeys(t *testing.T) {
	const output = "a\x1b[6n\x1b[1mb"
	for _, row := range []struct {
		name    string
		stdin   io.Reader
		streams Options
		toFile  bool
		want    string
	}{
		{"pipe", keyboardOnly{}, Options{InputNotForwarded: true, EverHadPTY: true, FromOldestOutput: true}, false, "a\x1b[1mb"},
		{"file", keyboardOnly{}, Options{InputNotForwarded: true, EverHadPTY: true, FromOldestOutput: true}, true, output},
		{"--from", keyboardOnly{}, Options{InputNotForwarded: true, EverHadPTY: true}, false, output},
		{"session without a terminal", keyboardOnly{}, Options{InputNotForwarded: true, FromOldestOutput: true}, false, output},
		{"finished session", keyboardOnly{}, Options{EverHadPTY: true, FromOldestOutput: true}, false, output},
		{"script", strings.NewReader(""), Options{EverHadPTY: true, FromOldestOutput: true}, false, output},
	} {
		t.Run(row.name, func(t *testing.T) {
			transfer := func(_ context.Context, local agentclient.Attachment) (*frame.ExitStatus, error) {
				_, err := io.WriteString(local.Stdout, output)
				return new(frame.ExitStatus), err
			}
			app := &command.App{Name: "fleet", Commands: []*command.Command{
				{Name: "attach", Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
					return Run(ctx, &reach.Agent{Target: named{}, MachineCall: fanout.NewMachineCall(c, lookup.Machine{})}, row.streams, transfer)
				})},
			}}

			log, err := os.Create(filepath.Join(t.TempDir(), "log"))
			if err != nil {
				t.Fatal(err)
			}
			defer log.Close()
			std := command.IO{Stdin: row.stdin, Stdout: log, Stderr: io.Discard, Getenv: os.Getenv}
			if !row.toFile {
				std.Stdout = struct{ io.Writer }{log}
			}

			exit := app.Main([]string{"fleet", "attach"}, std)
			if got, _ := os.ReadFile(log.Name()); exit != 0 || string(got) != row.want {
				t.Errorf("exit %d with %q, want %q", exit, got, row.want)
			}
		})
	}
}

// timeout(1) sends its signal to the process and then to its process group, so fleet gets the
// signal twice.
func TestSignalFromTimeoutIsNoSecondInterrupt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got chan<- os.Signal
		c := &command.Call{NotifySignals: func(to chan<- os.Signal, _ ...os.Signal) func() { got = to; return func() {} }}
		ctx, cancel := context.WithCancelCause(t.Context())
		passed, stop := catchSignals(c, Options{ForwardSignals: true}, cancel)
		defer stop()

		got <- syscall.SIGTERM
		got <- syscall.SIGTERM
		synctest.Wait()
		if name := <-passed; name != "TERM" || ctx.Err() != nil {
			t.Errorf("signal: got name %s, %v; want TERM with the context alive", name, ctx.Err())
		}

		time.Sleep(interrupt.DuplicateSignalWindow)
		got <- syscall.SIGTERM
		synctest.Wait()
		if ctx.Err() == nil {
			t.Error("the second interrupt does not disconnect")
		}
	})
}
