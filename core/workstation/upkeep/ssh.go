package upkeep

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/follow"
	"fleet.example/fleet/core/workstation/fanout"
)

// sshPart is the part of a command with --or-order that uses SSH. It paces its machines as the plane paces a batch.
// A machine that SSH does not reach is neither a success nor a failure.
type sshPart struct {
	call   *command.Call
	do     fanout.Do
	canary int
	pace   fanout.Pace

	running, succeeded, failed int
	canaryFailed               bool
}

// sshAttempt is the end of the work on one machine.
type sshAttempt struct {
	machine fanout.Machine
	outcome fanout.Outcome
	err     error
}

// run prints each result as it arrives. It returns the machines that have a result, and those that need an order. If
// the failures have stopped the command, no machine needs one.
func (p *sshPart) run(ctx context.Context, machines []fanout.Machine) (finished []follow.Member, unreached []fanout.Machine) {
	causes := fanout.CausesOn(p.call)
	defer causes.Flush()
	ended := make(chan sshAttempt)
	receive := func() {
		a := <-ended
		p.running--
		switch {
		case a.err == nil:
			p.succeeded++
		case fault.Of(a.err).Exit == fault.Unreachable:
			unreached = append(unreached, a.machine)
			return
		default:
			p.failed++
			p.canaryFailed = p.canaryFailed || p.succeeded < p.canary // no other machine starts before all canaries have succeeded
		}
		finished = append(finished, follow.Direct(p.call, causes, a.machine, a.outcome, a.err))
	}
	for _, m := range machines {
		for m.Link != nil && p.running > 0 && !p.hasPlace() {
			receive()
		}
		if m.Link == nil || p.stopped() || ctx.Err() != nil {
			unreached = append(unreached, m)
			continue
		}
		p.running++
		go func() { // receive() waits for this goroutine
			outcome, err := p.do(ctx, fanout.Alone(p.call, m))
			ended <- sshAttempt{machine: m, outcome: outcome, err: err}
		}()
	}
	for p.running > 0 {
		receive()
	}
	if !p.stopped() {
		return finished, unreached
	}
	for _, m := range unreached {
		why := fault.New(fault.NotYet, wire.StatusNotBegun, "not begun, because other machines failed")
		finished = append(finished, follow.Direct(p.call, causes, m, fanout.Outcome{Status: wire.StatusNotBegun}, why))
	}
	return finished, nil
}

func (p *sshPart) hasPlace() bool {
	if p.succeeded < p.canary && p.succeeded+p.running >= p.canary {
		return false
	}
	if p.pace.MaxFailed > 0 && !p.pace.ParallelGiven && p.running >= max(p.canary, p.pace.MaxFailed+p.succeeded) {
		return false
	}
	return p.running < p.pace.Parallel
}

// stopped reports whether a canary has failed, or too many machines.
func (p *sshPart) stopped() bool {
	return p.canaryFailed || p.pace.MaxFailed > 0 && p.failed >= p.pace.MaxFailed
}
