package planeops

import (
	"context"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
)

// DefaultAnswerTimeout is the default timeout for a machine to answer a request.
const DefaultAnswerTimeout = 5 * time.Minute

// RequireSupportedAgent returns an error if the machine's agent is too old for requests.
func RequireSupportedAgent(ctx context.Context, p *planeclient.Client, id string) error {
	m, err := p.Machine(ctx, id)
	if err == nil && m.Agent.IsTooOld() {
		return tooold.UnsupportedAgent(phrase.MachineNameOrID(m.Name, m.ID))
	}
	return err
}

// DescribeWhenMachineAnswers describes when the machine can be expected to answer a pending request.
func DescribeWhenMachineAnswers(m wire.Machine) string {
	switch {
	case m.Lifecycle.State == wire.LifecycleStopped:
		return "the agent is " + phrase.Sanitize(phrase.DescribeLifecycle(m.Lifecycle)) + " and will respond when it is running again"
	case m.Presence != wire.Present:
		return "the machine has not checked in recently and will respond when it reaches the plane"
	}
	return "the machine will respond after its next check-in"
}

// AwaitAnswer waits until the machine answers a pending request or the limit expires. A limit of 0 means no
// limit.
func AwaitAnswer(
	ctx context.Context,
	o *fanout.MachineCall,
	m wire.Machine,
	limit time.Duration,
	answered func(wire.Machine) bool,
	fetch func(context.Context) (wire.Machine, error),
) error {
	if m.Lifecycle.State != wire.LifecycleRunning {
		o.Notef("waiting: %s", DescribeWhenMachineAnswers(m))
	}
	m, err := PollUntil(ctx, m, answered, "done", limit, fetch)
	if err != nil && ctx.Err() != nil {
		return WithRequestStillOpen(err)
	}
	if f := fault.Of(err); f != nil && f.ExitStatus == fault.NotYet {
		return fault.New(f.ExitStatus, f.Code, "%[2]s did not respond within %[1]v: %[3]s", limit, o.DisplayName(), DescribeWhenMachineAnswers(m))
	}
	return err
}

// WithRequestStillOpen adds to the error of an interrupted wait that the machine will answer anyway.
func WithRequestStillOpen(interrupt error) error {
	f := fault.Of(interrupt)
	return fault.New(f.ExitStatus, f.Code, "%s; the request is still open, so the machine will carry it out", f.Msg)
}
