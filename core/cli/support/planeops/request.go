package planeops

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
)

// DefaultAnswerTimeout is the default timeout for a machine to answer a request.
const DefaultAnswerTimeout = 5 * time.Minute

// RequireRequestSupport returns an error if the machine's agent does not support this kind of request. It returns the
// same error if the plane is too old to report what the agent supports.
func RequireRequestSupport(ctx context.Context, p *planeclient.Client, id, kind string) error {
	m, err := p.Machine(ctx, id)
	if err != nil || m.Presence == wire.Never || slices.Contains(m.Agent.FeatureAnswers, kind) {
		return err
	}
	name := phrase.MachineNameOrID(m.Name, m.ID)
	return fault.New(fault.Refused, tooold.CodeAgent,
		"the agent of %s (version %s) or the plane is too old for this request", name, phrase.Sanitize(m.Agent.Version)).
		WithHint("fleet update %s", command.Quote(name))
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
	if f := fault.Of(err); f != nil && f.ExitStatus == fault.NotYet {
		return fault.New(f.ExitStatus, f.Code, "%[2]s did not respond within %[1]v: %[3]s", limit, o.DisplayName(), DescribeWhenMachineAnswers(m))
	}
	return err
}
