package cli

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/planed/setup"
)

// runWithGracefulStop runs a change that could leave the plane offline if the process died halfway. The first SIGINT,
// SIGTERM or SIGHUP cancels its context. Neither further signals nor a closed terminal or pipe can cut its cleanup short.
// If the change then fails, the error reports the interrupt, with the given hint.
func runWithGracefulStop(ctx context.Context, c *command.Call, hint string, change func(context.Context) error) error {
	defer c.NotifySignals(make(chan os.Signal, 1), syscall.SIGPIPE)()
	signals := make(chan os.Signal, 1)
	unlessIgnored := slices.DeleteFunc([]os.Signal{syscall.SIGINT, syscall.SIGHUP}, signal.Ignored) // as under nohup
	defer c.NotifySignals(signals, append(unlessIgnored, syscall.SIGTERM)...)()

	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watching.Go(func() {
		select {
		case <-signals:
			cancel()
			if !c.WantsJSON() {
				c.Notef("planed: stopping as soon as it is safe")
			}
		case <-ctx.Done():
		}
	})

	err := change(ctx)
	if err == nil || ctx.Err() == nil || errors.Is(err, setup.ErrUndoFailed) {
		return err
	}
	return fault.New(fault.Interrupted, fault.CodeCanceled, "interrupted").WithHint("%s", hint)
}
