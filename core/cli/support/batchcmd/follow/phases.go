package follow

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
)

const (
	// reconnectEvery is the pause between two attempts to reach a machine that an order has taken away.
	reconnectEvery = 2 * time.Second
	// triesAfterEnd is how many attempts follow the end of such an order. The agent can be back before the SSH server.
	triesAfterEnd = 3
)

// printAcrossBoots is like Links.print. If SSH loses a machine whose order has phases, it keeps trying until the order has
// ended or the machine is silent, because a reboot or an undo is likely to bring the machine back.
func (o Outputs) printAcrossBoots(ctx context.Context, one *fanout.One, order string) error {
	at, err := o.Links.print(ctx, one, order, 0)
	hasPhases := false
	for left := triesAfterEnd; err != nil && !errors.Is(err, ErrNoSession) && left > 0 && o.Links.hasReached(one.ID); {
		record, unknown := o.Plane.Order(ctx, one.ID, order)
		hasPhases = hasPhases || record.Phase != ""
		if !hasPhases || record.Silent {
			break
		}
		if unknown != nil || wire.OrderEnded(record.State) {
			left--
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(reconnectEvery):
		}
		at, err = o.Links.print(ctx, one, order, at)
	}
	return err
}

// notePhase says that an order has gone beyond its script, once for each phase. If fleet prints the order's output, the
// machine's own lines say that. The plane hears of a phase later, so its word would follow the phase's result.
func (s *watching) notePhase(m *watched) {
	phase := m.Order.Phase
	if s.printsOutputOf(m) || s.json || s.Report.Grouped() || wire.PhaseRank(phase) <= wire.PhaseRank(wire.PhaseScript) {
		return
	}
	if s.firstTime("phase " + m.ID + " " + phase) {
		s.notef("fleet: %s: phase %s", s.Report.Label(m.Machine), phase)
	}
}

// NotePhases says what the exit code of an order does not: what has become of a change that has failed, or the warning of
// one that has succeeded. It prints nothing for any other order.
func NotePhases(c *command.Call, o wire.OrderRecord) {
	if o.Warning != "" && !c.WantsJSON() {
		c.Notef("%s: %s", phrase.OrderName(o), warningWords(o.Warning))
	}
	if words := phrase.OrderFailure(o); words != "" && !c.WantsJSON() {
		failure := fault.New(fault.Failure, o.Code, "%s", words).WithSteps(causeStep(phrase.OrderName(o)))
		NoteFailure(c, phrase.OrderName(o), failure)
	}
}

// causeStep leads to the output of an order or a batch that has failed.
func causeStep(name string) remedy.Step { return remedy.Look("to see why", "order", "output", name) }

// printsOutputOf reports whether the person gets the whole output of a member.
func (s *watching) printsOutputOf(m *watched) bool { return s.Source != nil && m.missing == nil }

// exitCause explains the exit code of a member. It has no hint if the output has already shown the cause.
func (s *watching) exitCause(m *watched) fanout.ExitCause {
	cause := fanout.ExitCause{Message: phrase.OrderFailure(m.Order)}
	if !s.printsOutputOf(m) {
		cause.Hint = causeStep(s.Batch).Sentence()
	}
	return cause
}

// warningWords explains wire.OrderRecord.Warning.
func warningWords(code string) string {
	switch code {
	case wire.WarningCheckNotKept:
		return "warning: the --verify script fails without $FLEET_FILES, so the machine will not use it as a health check for this version"
	case wire.OrderFetchFailed:
		return "warning: the command succeeded, but some --fetch files are missing"
	case wire.WarningDepotUnreachable:
		return "warning: since the change, this machine cannot reach the depot, which it needs for output, files and relayed connections"
	}
	return "warning: " + code
}
