package attach

import (
	"context"
	"os"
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
		"ls | wc -l": "fleet: web-1: no such program\nhint: fleet runs the command without a shell; to use one:\n      fleet exec web-1 -- sh -c 'ls | wc -l'\n",
		"lss":        "fleet: web-1: no such program\n",
	} {
		exit, said := execEndingWith(word, frame.ExitStatus{SessionExit: wire.SessionExit{Code: 127, Error: "no such program"}})
		if exit != 127 || said != want {
			t.Errorf("%s: exit %d, %q", word, exit, said)
		}
	}
}

func TestShutdownIsNotSuccess(t *testing.T) {
	for want, status := range map[int]frame.ExitStatus{
		143: {Shutdown: true},
		129: {Shutdown: true, SessionExit: wire.SessionExit{Code: 129}},
		1:   {Shutdown: true, Gone: true},
	} {
		if exit, said := execEndingWith("job", status); exit != want || !strings.Contains(said, "a shutdown or reboot") {
			t.Errorf("%+v: exit %d, %q", status, exit, said)
		}
	}
}

// execEndingWith returns the exit code and the standard error of a command whose session ends with this status.
func execEndingWith(word string, status frame.ExitStatus) (int, string) {
	app := &command.App{Name: "fleet", Commands: []*command.Command{
		{Name: "exec", Max: 1, Rest: command.RestRequired, Run: factory.Run(func(ctx context.Context, c *factory.Call) error {
			return Run(ctx, &reach.Agent{Target: named{}, One: fanout.Alone(c, lookup.Machine{})},
				Streams{}, func(context.Context, agentclient.Attachment) (*frame.ExitStatus, error) {
					return &status, nil
				})
		})},
	}}

	var errOut strings.Builder
	exit := app.Main([]string{"fleet", "exec", "web-1", "--", word},
		command.IO{Stdin: strings.NewReader(""), Stdout: &strings.Builder{}, Stderr: &errOut, Getenv: os.Getenv})
	return exit, errOut.String()
}

// timeout(1) sends its signal to the process and then to its process group, so fleet gets the
// signal twice.
func TestSignalFromTimeoutIsNoSecondInterrupt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got chan<- os.Signal
		c := &command.Call{Signals: func(to chan<- os.Signal, _ ...os.Signal) func() { got = to; return func() {} }}
		ctx, cancel := context.WithCancelCause(t.Context())
		passed, stop := catchSignals(c, Streams{Signals: true}, cancel)
		defer stop()

		got <- syscall.SIGTERM
		got <- syscall.SIGTERM
		synctest.Wait()
		if name := <-passed; name != "TERM" || ctx.Err() != nil {
			t.Errorf("signal: got name %s, %v; want TERM with the context alive", name, ctx.Err())
		}

		time.Sleep(interrupt.RepeatWindow)
		got <- syscall.SIGTERM
		synctest.Wait()
		if ctx.Err() == nil {
			t.Error("the second interrupt does not disconnect")
		}
	})
}
