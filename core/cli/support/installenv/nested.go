package installenv

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
)

// inheritedFlags are the global flags that a nested command gets. --ca-pin is not among them, because an earlier step may have
// replaced the root.
var inheritedFlags = []string{"plane", "team", "no-input", "no-mux", "verbose"}

// RunFleet runs another command of fleet as a step of this one, with newly read state. All of its output goes to standard error,
// as notes if this command prints JSON.
func (e *Env) RunFleet(ctx context.Context, args ...string) error {
	return e.runFleet(ctx, e.Call.Stderr.MessageWriter(), args)
}

// RunFleetQuietly is like RunFleet, but shows the output only after a failure.
func (e *Env) RunFleetQuietly(ctx context.Context, args ...string) error {
	var output lockedBuffer
	err := e.runFleet(ctx, &output, args)
	if err != nil && !IsWaiting(err) {
		e.Call.Stderr.MessageWriter().Write(output.text.Bytes())
	}
	return err
}

type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (e *Env) runFleet(ctx context.Context, out io.Writer, args []string) (err error) {
	c := e.Call
	line := []string{"fleet"}
	for _, flag := range c.TypedFlags() {
		if word := "--" + flag.Name; slices.Contains(inheritedFlags, flag.Name) {
			line = append(line, word+map[bool]string{true: "=" + flag.Value}[flag.HasValue])
		}
	}

	getenv := func(name string) string {
		if name == "FLEET_CA_PIN" {
			return ""
		}
		return c.Getenv(name)
	}

	app := e.build.NewApp(getenv)
	app.CancelOnSignal = false
	wrap := app.WrapRun
	app.WrapRun = func(ctx context.Context, call *command.Call, run func(context.Context) error) error {
		err = wrap(ctx, call, run)
		return nil // the caller reports it
	}

	std := command.IO{Stdin: strings.NewReader(""), Stdout: out, Stderr: out, Getenv: getenv, HasControllingTerminal: c.HasControllingTerminal}
	if exit := app.MainContext(ctx, append(line, args...), std); exit != fault.OK {
		return &command.SilentExit{Status: exit}
	}
	return err
}

// IsWaiting reports whether a nested command has ended with exit code 8.
func IsWaiting(err error) bool {
	if silent, is := errors.AsType[*command.SilentExit](err); is {
		return silent.Status == fault.NotYet
	}
	return err != nil && fault.Of(err).ExitStatus == fault.NotYet
}

// WithCurrentState calls read() with a factory that sees what nested commands have changed.
func (e *Env) WithCurrentState(read func(*factory.Call) error) error {
	call := *e.Call.Call
	fresh := factory.New(&call)
	defer fresh.Close()

	call.Resources = fresh
	return read(factory.CallOf(&call))
}
