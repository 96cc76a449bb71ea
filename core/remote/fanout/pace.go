package fanout

import "math"

// verdict is how the work on one machine counts for the pace.
type verdict int

const (
	succeeded verdict = iota
	failed
	uncounted // the machine was not reached or not tried, or its work was cancelled
)

// pacer decides when the work on each machine starts. It is the only pacer of the workstation. The plane paces orders
// by the same rules (see wire.Pacing). Only the goroutine that calls start and wait uses a pacer.
type pacer struct {
	Pace
	// rampsUp starts on only MaxFailed machines, and on one more for each success.
	rampsUp bool
	// onFailureLimit, if set, is called when failures have ended the command.
	onFailureLimit func()

	verdicts                   chan verdict
	running, succeeded, failed int
	canaryFailed               bool
}

// noLimit is the value of Pace.Parallel that starts all machines at once.
const noLimit = math.MaxInt

// awaitSlot waits until a further machine may start. It returns false if none may start any more.
func (p *pacer) awaitSlot() bool {
	for p.running > 0 && (len(p.verdicts) > 0 || !p.hasSlot()) {
		p.receiveVerdict()
	}
	return !p.reachedFailureLimit()
}

// start runs work in a goroutine, for which wait waits. The capacity of p.verdicts must cover all calls.
func (p *pacer) start(work func() verdict) {
	p.running++
	go func() { p.verdicts <- work() }()
}

// wait returns when all work has ended.
func (p *pacer) wait() {
	for p.running > 0 {
		p.receiveVerdict()
	}
}

func (p *pacer) receiveVerdict() {
	v := <-p.verdicts
	p.running--
	switch v {
	case succeeded:
		p.succeeded++
	case failed:
		p.failed++
		p.canaryFailed = p.canaryFailed || p.succeeded < p.CanaryCount // no other machine starts before all canaries have succeeded
	}

	if p.reachedFailureLimit() && p.onFailureLimit != nil {
		p.onFailureLimit()
	}
}

func (p *pacer) hasSlot() bool {
	if p.succeeded < p.CanaryCount && p.succeeded+p.running >= p.CanaryCount {
		return false
	}
	if p.rampsUp && p.MaxFailed > 0 && p.running >= max(p.CanaryCount, p.MaxFailed+p.succeeded) {
		return false
	}
	return p.running < p.Parallel
}

// reachedFailureLimit reports whether a canary has failed, or too many machines.
func (p *pacer) reachedFailureLimit() bool {
	hasTooManyFailures := p.MaxFailed > 0 && p.failed >= p.MaxFailed
	return p.canaryFailed || hasTooManyFailures
}
