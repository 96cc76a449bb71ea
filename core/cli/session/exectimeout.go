package session

import (
	"context"
	"sync"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/remote/reach"
)

// signalGrace is how long a command has to end after each signal of --timeout.
const signalGrace = 5 * time.Second

const codeTimedOut = "timed_out"

// streamIOWithTimeout is streamIO with the time limit. It fails after the limit even if the command then exits with 0,
// because the command has not done its work.
func (r *remoteCommand) streamIOWithTimeout(ctx context.Context, local agentclient.Attachment) (*frame.ExitStatus, error) {
	timeoutCtx, stop := context.WithCancel(ctx)
	var enforcer sync.WaitGroup
	expired := false

	enforcer.Go(func() {
		defer stop()
		select {
		case <-timeoutCtx.Done():
			return
		case <-time.After(time.Until(r.deadline)):
		}

		expired = true
		if r.agent.WasNeverReached() { // there is nothing to signal
			return
		}

		for _, signal := range []string{"TERM", "KILL"} {
			grace, cancel := context.WithTimeout(timeoutCtx, signalGrace)
			r.agent.Signal(grace, r.request.ID, signal) // only the end of the transfer shows that a signal has worked
			<-grace.Done()
			cancel()
		}
	})

	exit, err := r.streamIO(timeoutCtx, local)
	stop()
	enforcer.Wait()

	switch {
	case !expired || ctx.Err() != nil:
		return exit, err
	case r.agent.WasNeverReached():
		return nil, errStartTimeout(r.timeout)
	case err == nil:
		return nil, fault.New(fault.NotYet, codeTimedOut, "the command was stopped after %s (--timeout)", r.timeout)
	}

	return nil, fault.New(fault.NotYet, codeTimedOut,
		"the command timed out after %s (--timeout), but the machine did not confirm that it stopped, so it may still be running", r.timeout).
		WithHint("fleet sessions %s --running", command.Quote(r.agent.MachineCall.DisplayName()))
}

func errStartTimeout(timeout time.Duration) error {
	return fault.New(fault.NotYet, codeTimedOut, "the machine did not respond within %s (--timeout), so the command was not started", timeout)
}

// checkSessionNameFree returns an error if a running session has the name of --name. It gives up at the deadline of --timeout.
func (r *execRun) checkSessionNameFree(ctx context.Context, agent *reach.Agent, deadline time.Time) error {
	if r.opts.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline)
		defer cancel()
	}

	namesake, err := r.opts.sessionName.latestSession(ctx, agent)
	switch {
	case err != nil && r.opts.timeout > 0 && !time.Now().Before(deadline):
		return errStartTimeout(r.opts.timeout)
	case err == nil && namesake != nil && !sessionEnded(*namesake):
		return errNameTaken(agent, namesake)
	}

	return err
}
