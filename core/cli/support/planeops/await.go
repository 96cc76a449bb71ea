package planeops

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/text/phrase"
)

// PollUntil polls the machine's record until test() returns true. It keeps retrying if the plane is unreachable.
// If limit is 0, it waits forever. "want" names the state in the error for a timeout.
func PollUntil(
	ctx context.Context,
	m wire.Machine,
	test func(wire.Machine) bool,
	want string,
	limit time.Duration,
	fetch func(context.Context) (wire.Machine, error),
) (wire.Machine, error) {
	timeoutCtx := ctx
	if limit > 0 {
		var cancel context.CancelFunc
		timeoutCtx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}

	delays := backoff.Delays{First: FirstPollDelay, Limit: MaxPollDelay}
	for !test(m) {
		var next wire.Machine
		err := delays.Wait(timeoutCtx)
		if err == nil {
			next, err = fetch(timeoutCtx)
		}

		switch {
		case err == nil:
			m = next
		case ctx.Err() != nil:
			return m, ctx.Err()
		case timeoutCtx.Err() != nil:
			return m, stateTimeoutError(m, want, limit)
		case fault.Of(err).ExitStatus != fault.Unreachable:
			return m, err
		}
	}

	return m, nil
}

// stateTimeoutError returns the error for a machine that did not reach the wanted state in time.
func stateTimeoutError(m wire.Machine, want string, limit time.Duration) error {
	name := phrase.MachineNameOrID(m.Name, m.ID)
	needsAgent := want == wire.Ready || want == wire.Present
	if m.Lifecycle.State == wire.LifecycleStopped && needsAgent {
		return fault.New(fault.NotYet, "not_yet", "after %v, %s is still not %s: its agent is %s",
			limit, name, want, phrase.Sanitize(phrase.DescribeLifecycle(m.Lifecycle))).
			WithHint("fleet start %s", command.Quote(name))
	}

	f := fault.New(fault.NotYet, "not_yet", "after %v, %s is still not %s: %s",
		limit, name, want, phrase.Sanitize(cmp.Or(phrase.WhyNotAcceptingWork(m), "it is present and accepting work")))
	var remedies []string
	for _, b := range m.Readiness.Blockers {
		if want != wire.Ready || !b.Blocks() {
			continue
		}
		f.Msg += fmt.Sprintf("; %s: %s", phrase.Sanitize(b.Code), phrase.Sanitize(b.Detail))
		if b.Remedy != "" {
			remedies = append(remedies, phrase.Sanitize(phrase.BlockerRemedy(b, name)))
		}
	}

	f.Hint = strings.Join(remedies, "\n")
	return f
}

// The delay between two polls starts at FirstPollDelay and grows to MaxPollDelay. Polling faster would not help, because a
// machine's state changes only when it checks in.
const (
	FirstPollDelay = 200 * time.Millisecond
	MaxPollDelay   = 5 * time.Second
)
