package steps

import (
	"context"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// StepStayUp is the name of the step that watches a new version.
	StepStayUp = "stay-up"
	// MaxStayUp limits Deps.RequiredUptime, so that the step ends within its time limit.
	MaxStayUp = 4 * time.Minute
	// stayUpPollInterval is how often the agent is asked whether it still runs.
	stayUpPollInterval = time.Second
	// noResponseTimeout is how long the agent may fail to answer, for example on a busy machine.
	noResponseTimeout = 15 * time.Second

	codeVersionEnded = "version_ended"
)

func errVersionExited(id string) error {
	return fault.New(fault.Failure, codeVersionEnded, "version %.12s started but did not keep running", id)
}

// checkStaysUp runs the step "stay-up", unless Deps.RequiredUptime is 0. If the version ran before this update, the time since its
// start counts.
func (op *updater) checkStaysUp(ctx context.Context, ranBefore bool) error {
	period := op.runner.deps.RequiredUptime
	if period == 0 {
		return nil
	}

	return op.runner.RunStep(ctx, StepStayUp, func(ctx context.Context) (bool, string, error) {
		watch := uptimeWatch{fetchStatus: op.inst.AgentStatus, versionID: op.art.ID}
		if ranBefore {
			watch.machineTime = op.inst.recentMachineTime
		}
		if err := watch.run(ctx, period); err != nil {
			return false, period.String(), err
		}
		if err := op.checkNoProbeBroke(ctx); err != nil {
			return false, period.String(), err
		}
		return false, period.String(), op.forgetProbeBaseline(ctx)
	})
}

// uptimeWatch finds out whether one run of agentd lasts.
type uptimeWatch struct {
	fetchStatus func(context.Context) (wire.AgentStatus, error)
	versionID   string
	// machineTime, unless it is nil, makes the time count for which the agent has run already.
	machineTime func() time.Time
}

// run returns nil when the agent answers at the end of the period, and has not restarted. A service manager restarts a
// crashed agent within seconds, so an answer alone shows nothing.
func (w uptimeWatch) run(ctx context.Context, period time.Duration) error {
	var first *wire.AgentStatus
	var end time.Time
	answered := time.Now()
	for {
		statusCtx, cancel := context.WithTimeout(ctx, noResponseTimeout)
		st, err := w.fetchStatus(statusCtx)
		cancel()

		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil && time.Since(answered) >= noResponseTimeout:
			return fault.New(fault.Failure, "no_answer", "version %.12s stopped responding: %w", w.versionID, err)
		case err != nil:
		case st.ArtifactHash != "" && st.ArtifactHash != w.versionID, first != nil && st.RestartedSince(first):
			return errVersionExited(w.versionID)
		default:
			answered = time.Now()
			if first == nil {
				first = &st
				end = answered.Add(period - w.priorUptime(st))
			}
			if !answered.Before(end) {
				return nil
			}
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(stayUpPollInterval):
		}
	}
}

func (w uptimeWatch) priorUptime(st wire.AgentStatus) time.Duration {
	if w.machineTime == nil || st.StartedAt == nil {
		return 0
	}
	return max(0, w.machineTime().Sub(st.StartedAt.Time))
}
