package teamautosave

import (
	"bytes"
	"context"
	"io"
	"strings"
	"sync"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
)

// RunStep runs one step of a command that changes the team, the plane's root or the depot's pin on its way. A Factory caches all
// three, so each step gets its own. As around a command, fleet fetches the team first, and signs and uploads the changes afterward.
//
// A step asks no questions. All of its output goes to standard error, as notes if the command prints JSON.
func RunStep(ctx context.Context, c *factory.Call, run func(*factory.Call) error) error {
	return runStep(ctx, c, c.Stderr.MessageWriter(), run)
}

// RunStepQuietly is like RunStep, but shows the output only after a failure.
func RunStepQuietly(ctx context.Context, c *factory.Call, run func(*factory.Call) error) error {
	var output lockedBuffer
	err := runStep(ctx, c, &output, run)
	if err != nil && fault.Of(err).ExitStatus != fault.NotYet {
		c.Stderr.MessageWriter().Write(output.text.Bytes())
	}
	return err
}

func runStep(ctx context.Context, c *factory.Call, out io.Writer, run func(*factory.Call) error) error {
	plain := *c.Call
	plain.JSON = false
	plain.JSONLines = false
	plain.Stdin = strings.NewReader("")
	plain.Stderr = c.Stderr.WithoutJSON().WithWriter(out)
	plain.Stdout = plain.Stderr

	return WithCurrentState(&plain, func(step *factory.Call) error {
		step.Factory.FetchTeamForJob(ctx)
		step.Factory.FetchTeamOnce()
		finishPendingRotations(ctx, step, true)
		return saveAndUpload(ctx, step, run(step))
	})
}

// WithCurrentState calls read() with a Factory that sees what the command's steps have changed. It fetches and saves nothing.
func WithCurrentState(c *command.Call, read func(*factory.Call) error) error {
	call := *c
	fresh := factory.New(&call)
	defer fresh.Close()

	fresh.IgnoreCAPin() // the command has checked it, and a step may have replaced the root since
	fresh.DefersRecoveryAdvice = true
	call.Resources = fresh
	return read(factory.CallOf(&call))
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
