package rotation

import (
	"context"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// gateRotator is the rotator for the gate token. The plane generates the new token itself.
//
// It can tell the plane not to wait for some stragglers. They are not locked out, because a machine needs only its own credential
// to fetch the new gate token later (R26).
type gateRotator struct {
	warnings         Printer
	client           *planeclient.Client
	shouldSkip       func(wire.RotationStraggler) bool // can be nil
	planeRefusedSkip bool
}

func (*gateRotator) prepareStart(context.Context, fetchRotation, *wire.RotationRequest) (bool, error) {
	return false, nil
}

func (*gateRotator) prepareAbort(context.Context, fetchRotation, *wire.RotationRequest) error {
	return nil
}

func (*gateRotator) updateLocalTrust(context.Context, wire.MaterialRotation) error { return nil }

func (g *gateRotator) onPoll(ctx context.Context, r wire.MaterialRotation) {
	waitsForMachines := r.Step == wire.StepRoll || r.Step == wire.StepProve
	maySkip := g.shouldSkip != nil && !g.planeRefusedSkip && !r.Drill
	if !maySkip || !waitsForMachines {
		return
	}

	request := wire.RotationRequest{Action: wire.RotationLeave}
	for _, s := range blockingStragglers(r.Stragglers) {
		if g.shouldSkip(s) {
			request.LeaveBehind = append(request.LeaveBehind, s.Machine)
		}
	}

	if len(request.LeaveBehind) == 0 {
		return
	}

	// Stop asking only if the plane refuses. After any other failure, the next call tries again.
	if _, err := g.client.UpdateRotation(ctx, r.Kind, request); err != nil && fault.Of(err).ExitStatus == fault.Refused {
		g.planeRefusedSkip = true
		g.warnings.Notef("fleet: warning: cannot skip the offline machines: %s", err)
	}
}

// drillRestoreTimeout is the extra time that fleet allows for a drill to restore the old gate token.
const drillRestoreTimeout = 10 * time.Minute

// Drill rehearses a rotation of the gate token for at most "timeout", or joins the drill that is running.
func Drill(ctx context.Context, deps Deps, timeout time.Duration) (Outcome, error) {
	start := wire.RotationRequest{Action: wire.RotationStart, Drill: true, MaxDrillS: timeout.Seconds()}
	r, err := deps.Client.UpdateRotation(ctx, wire.MaterialGate, start)
	if err != nil {
		return Outcome{}, err
	}

	r, err = watch(ctx, deps, r, timeout+drillRestoreTimeout, new(gateRotator))
	if err != nil {
		return unfinished(r, err)
	}
	return Outcome{State: &r, IsCurrent: true}, nil
}
