// Package rotation replaces one of the shared settings that all machines hold: the gate token, the plane's URL or its root
// certificate. The plane runs the rotation. This package starts, joins or aborts it, follows it, and updates what this workstation
// trusts.
//
// The invariant: fleet signs and trusts only a URL or root that the user has named, or that it already trusts (R26).
//
// The package must know nothing of flags or output formats.
package rotation

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
)

// pollInterval is the delay between two requests for the state of a rotation.
const pollInterval = time.Second

// Action is what a Request does.
type Action int

// Values of Action.
const (
	Start  Action = iota // or join a rotation to the same value
	Resume               // follow the rotation that is running
	Abort                // return to the previous version
)

// Request describes a rotation.
type Request struct {
	Kind   string // wire.MaterialGate, wire.MaterialURL or wire.MaterialTrust
	Action Action
	// To is a normalized URL, or a root: its pin, its file, or wire.SystemRoots.
	To string
	// ConfirmedPlaneURLs are further URLs that the user knows to be the plane's.
	ConfirmedPlaneURLs []string
	// Skip has the names, IDs, selectors and endpoints that the rotation does not wait for.
	Skip []string
	// SkipsStraggler chooses more of them while the gate token rotates. It can be nil.
	SkipsStraggler func(wire.RotationStraggler) bool
	Timeout        time.Duration // 0 means no limit
}

// Printer prints messages for the user.
type Printer interface {
	Notef(format string, args ...any)
}

// Deps holds what a rotation needs from the running command.
type Deps struct {
	Printer
	// Warnings prints even if the Printer is silent.
	Warnings Printer
	// OnProgress gets the state of a running rotation every second. An error ends the wait.
	OnProgress func(wire.MaterialRotation) error

	Dirs            localstate.Dirs
	Plane           *localstate.Plane
	Client          *planeclient.Client
	AnonymousClient func(url, rootsPEM string) (*planeclient.Client, error)
	SignStatement   func(text []byte) (signature string, err error)
	// CommandConfirming returns the command line that starts the rotation with these Request.ConfirmedPlaneURLs.
	CommandConfirming func(urls []string) string
}

// Outcome says how far a rotation got. It is valid after an error too.
type Outcome struct {
	// State is the last known state, or nil if the plane has accepted no request.
	State *wire.MaterialRotation
	// IsCurrent is true if fleet followed the rotation until its end or the timeout.
	IsCurrent bool
	// MovedToURL is the plane's confirmed new URL, once its rotation is done.
	MovedToURL string
}

// fetchRotation returns the current state of a rotation.
type fetchRotation func() (wire.MaterialRotation, error)

// rotator implements the steps that differ between rotating the gate token, the plane's URL and its root certificate.
type rotator interface {
	// prepareStart and prepareAbort fill in req before it is sent. Both can call current() to get the rotation's current state.
	// prepareStart returns true if a rotation to the same value is already running.
	prepareStart(ctx context.Context, current fetchRotation, req *wire.RotationRequest) (joins bool, err error)
	prepareAbort(ctx context.Context, current fetchRotation, req *wire.RotationRequest) error
	// updateLocalTrust updates what this workstation trusts. It is called when the plane has accepted the request, and
	// again when the rotation has ended.
	updateLocalTrust(ctx context.Context, r wire.MaterialRotation) error
	// onPoll is called with the rotation's state every second, and once more after the rotation ends.
	onPoll(ctx context.Context, r wire.MaterialRotation)
}

// Run carries out a request, and follows the rotation until it ends. After the timeout, the error has the status fault.NotYet.
func Run(ctx context.Context, deps Deps, request Request) (Outcome, error) {
	if request.Kind == wire.MaterialGate {
		return run(ctx, deps, request, &gateRotator{warnings: deps.Warnings, client: deps.Client, shouldSkip: request.SkipsStraggler})
	}

	signed := &signedRotator{Deps: deps, request: request, material: request.Kind}
	if request.Kind == wire.MaterialURL {
		signed.newURLOrRoot = request.To
	}

	outcome, err := run(ctx, deps, request, signed)
	outcome.MovedToURL = signed.movedToURL
	return outcome, err
}

func run(ctx context.Context, deps Deps, request Request, m rotator) (Outcome, error) {
	leave, err := resolveSkippedIDs(ctx, deps.Client, request.Skip)
	if err != nil {
		return Outcome{}, err
	}

	r, err := startOrAbort(ctx, deps, request, m, leave)
	if err != nil {
		return Outcome{}, err
	}
	if err := m.updateLocalTrust(context.WithoutCancel(ctx), r); err != nil {
		return Outcome{State: &r}, err
	}

	r, err = watch(ctx, deps, r, request.Timeout, m)
	if err != nil {
		return unfinished(r, err)
	}
	if err := m.updateLocalTrust(ctx, r); err != nil {
		return Outcome{State: &r}, err
	}
	m.onPoll(ctx, r)

	if r.State != wire.RotationDone && request.Action != Abort {
		err = fault.New(fault.Refused, "aborted", "the rotation of the %s was aborted: version %d remains valid", DisplayName(request.Kind), r.Version)
	}
	return Outcome{State: &r, IsCurrent: true}, err
}

// startOrAbort aborts, starts or joins a rotation, and returns its state.
func startOrAbort(ctx context.Context, deps Deps, request Request, m rotator, leave []string) (r wire.MaterialRotation, err error) {
	kind := request.Kind
	current := func() (wire.MaterialRotation, error) { return deps.Client.MaterialRotation(ctx, kind) }
	req := wire.RotationRequest{LeaveBehind: leave}
	if request.Action == Abort {
		req.Action = wire.RotationAbort
		if err := m.prepareAbort(ctx, current, &req); err != nil {
			return r, err
		}
		return deps.Client.UpdateRotation(ctx, kind, req)
	}
	if request.Action == Start {
		req.Action = wire.RotationStart
		joins, err := m.prepareStart(ctx, current, &req)
		if err != nil {
			return r, err
		}
		if !joins {
			return deps.Client.UpdateRotation(ctx, kind, req)
		}
	}

	// Join the rotation that is running.
	r, err = current()
	switch {
	case err != nil:
		return r, err
	case request.Action == Resume && r.State != wire.RotationRunning:
		to := map[string]string{wire.MaterialURL: " --to URL", wire.MaterialTrust: " --to PIN"}[kind]
		return r, fault.New(fault.Refused, wire.CodeConflict, "no rotation of the %s is running", DisplayName(kind)).
			WithHint("fleet rotate %s%s starts one", phrase.RotateSubcommand(kind), to)
	case len(leave) == 0:
		return r, nil
	}
	req.Action = wire.RotationLeave
	return deps.Client.UpdateRotation(ctx, kind, req)
}

// errTimedOut is the context's cancellation cause when the timeout expires.
var errTimedOut = errors.New("timed out")

// watch polls until the rotation ends. It keeps retrying if the plane is unreachable. It returns the last known state even on error.
func watch(ctx context.Context, deps Deps, r wire.MaterialRotation, limit time.Duration, m rotator) (wire.MaterialRotation, error) {
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, errTimedOut)
		defer cancel()
	}

	var lastProblem string // what was printed last
	for r.State == wire.RotationRunning {
		if err := deps.OnProgress(r); err != nil {
			return r, err
		}

		m.onPoll(ctx, r)
		select {
		case <-ctx.Done():
			return r, context.Cause(ctx)
		case <-time.After(pollInterval):
		}

		next, err := deps.Client.MaterialRotation(ctx, r.Kind)
		switch {
		case err == nil:
			r = next
			lastProblem = ""
		case ctx.Err() != nil:
			return r, context.Cause(ctx)
		case fault.Of(err).ExitStatus != fault.Unreachable && fault.Of(err).Code != wire.CodeBusy:
			return r, err
		case err.Error() != lastProblem:
			lastProblem = err.Error()
			deps.Notef("%s; trying again", lastProblem)
		}
	}
	return r, nil
}

// unfinished returns the result of a rotation that fleet has stopped watching because of err.
func unfinished(r wire.MaterialRotation, err error) (Outcome, error) {
	if !errors.Is(err, errTimedOut) {
		return Outcome{State: &r}, err
	}
	return Outcome{State: &r, IsCurrent: true},
		fault.New(fault.NotYet, "not_yet", "the rotation of the %s is in step %s: %s", DisplayName(r.Kind), r.Step, phrase.Sanitize(DescribeWait(r)))
}

// DisplayName returns the display name of a shared setting, such as "gate token".
func DisplayName(kind string) string {
	switch kind {
	case wire.MaterialGate:
		return "gate token"
	case wire.MaterialURL:
		return "URL"
	}
	return "root certificate"
}
