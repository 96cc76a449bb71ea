package cli

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

// answerWait is the default timeout for a machine to answer a request (R16).
const answerWait = 5 * time.Minute

// requireAnswers returns an error if the machine's agent does not support this kind of request. It returns the
// same error if the plane is too old to report what the agent supports.
func requireAnswers(ctx context.Context, p *planeclient.Client, id, kind string) error {
	m, err := p.Machine(ctx, id)
	if err != nil || m.Presence == wire.Never || slices.Contains(m.Agent.Answers, kind) {
		return err
	}
	name := shown(m.Name, m.ID)
	return fault.New(fault.Refused, "agent_too_old", "the agent of %s (version %s) or the plane is too old for this request", name, clean(m.Agent.Version)).
		WithHint("fleet update %s", command.Quote(name))
}

// whenAnswered describes when the machine can be expected to answer a pending request.
func whenAnswered(m wire.Machine) string {
	switch {
	case m.Lifecycle.State == wire.LifecycleStopped:
		return "the agent is " + clean(lifecycleWords(m.Lifecycle)) + " and will answer when it runs again"
	case m.Presence != wire.Present:
		return "the machine has not checked in recently and will answer when it reaches the plane"
	}
	return "the machine will answer after its next check"
}

// awaitAnswer waits until the machine answers a pending request or --timeout expires.
func awaitAnswer(ctx context.Context, o *fanout.One, m wire.Machine, answered func(wire.Machine) bool, fetch func(context.Context) (wire.Machine, error)) error {
	if m.Lifecycle.State != wire.LifecycleRunning {
		o.Notef("waiting: %s", whenAnswered(m))
	}
	limit := o.Span("timeout")
	m, err := await(ctx, m, answered, "done", limit, fetch)
	if f := fault.Of(err); f != nil && f.Exit == fault.NotYet {
		return fault.New(f.Exit, f.Code, "%[2]s has not answered within %[1]v: %[3]s", limit, o.Label(), whenAnswered(m))
	}
	return err
}
