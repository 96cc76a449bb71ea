package rotate

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/lookup"
)

// This file holds what fleet rotate gate, url and ca have in common. Each replaces one of the shared settings that all
// machines hold: the gate token, the plane's URL or its root certificate. The plane runs the rotation; the command only
// starts, joins or aborts it, and shows its progress.

const (
	// defaultRolloutTimeout is the default value for --timeout.
	defaultRolloutTimeout = 15 * time.Minute
	// rolloutPollInterval is the delay between two requests for the state of a rotation.
	rolloutPollInterval = time.Second
)

type rolloutOptions struct {
	statusOnly, resume, abort bool
	quiet                     bool
	skipMachines              []string
	timeout                   time.Duration
	timeoutSet                bool
	toFlagSet                 bool // --to is given; only signedRotationOptions declares that flag
}

func (o *rolloutOptions) flags() command.Flags {
	return command.Flags{
		command.Bool(&o.statusOnly, "status", "show the current or last rotation without changing anything"),
		command.Bool(&o.resume, "resume", "wait for the current rotation instead of starting a new one"),
		command.Bool(&o.abort, "abort", "return to the previous version"),
		command.Strings(&o.skipMachines, "leave", "do not wait for `MACHINE`, an exact ID or name, or a selector such as kind=laptop; more can follow as arguments"),
		quietFlag(&o.quiet),
		command.Duration(&o.timeout, "timeout", defaultRolloutTimeout, "give up after `D`; 0 means no limit").TrackSet(&o.timeoutSet),
	}
}

func (o rolloutOptions) check(c *command.Call, kind string) error {
	modes := 0
	for _, set := range []bool{o.statusOnly, o.resume, o.abort} {
		if set {
			modes++
		}
	}

	switch {
	case len(c.Args) > 0 && len(o.skipMachines) == 0:
		return fault.Usagef("unexpected argument %q: specify machines with --leave", c.Args[0])
	case modes > 1:
		return fault.Usagef("use only one of --status, --resume and --abort")
	case modes > 0 && o.toFlagSet:
		return fault.Usagef("--to cannot be used with --status, --resume or --abort")
	case modes == 0 && kind != wire.MaterialGate && !o.toFlagSet && len(o.skipMachines) == 0:
		return fault.Usagef("--to is missing").WithHint("fleet rotate %s --status shows the current or last rotation", phrase.RotateSubcommand(kind))
	case len(o.skipMachines) > 0 && (o.statusOnly || o.abort):
		return fault.Usagef("--leave has no effect with --status or --abort")
	case o.statusOnly && o.quiet:
		return fault.Usagef("--quiet has no effect with --status")
	case o.statusOnly && o.timeoutSet:
		return fault.Usagef("--timeout has no effect with --status")
	}

	for _, name := range o.namesToSkip(c) {
		if isEndpointPath(name) {
			continue
		}

		if isSelector(name) {
			if _, err := wire.ParseSelector(name); err != nil {
				return fault.Usagef("--leave: %s", err)
			}
			continue
		}

		if err := lookup.CheckNameOrID(name); err != nil {
			return err
		}
	}

	return nil
}

// namesToSkip returns the machines and endpoints that the rotation should not wait for: the values of --leave, and the
// arguments.
func (o rolloutOptions) namesToSkip(c *command.Call) []string {
	return slices.Concat(o.skipMachines, c.Args)
}

// isEndpointPath reports whether a value of --leave is the path of an endpoint of the plane. A path stands for all callers
// of that endpoint that the plane cannot identify.
func isEndpointPath(name string) bool { return strings.HasPrefix(name, "/") }

// isSelector reports whether a value of --leave selects machines by their labels. No name contains this character.
func isSelector(name string) bool { return strings.Contains(name, "=") }

// resumesRotation reports whether the command continues a running rotation instead of starting one. That is the case
// with --resume, and for `fleet rotate url` and `fleet rotate ca` when neither --to nor --abort is given.
func (o rolloutOptions) resumesRotation(kind string) bool {
	return o.resume || (kind != wire.MaterialGate && !o.abort && !o.toFlagSet)
}

// fetchRotation returns the current state of a rotation.
type fetchRotation func() (wire.MaterialRotation, error)

// rotator implements the steps that differ between rotating the gate token, the plane's URL and its root certificate.
type rotator interface {
	materialKind() string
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

func runMaterialRotation(ctx context.Context, c *command.Call, client *planeclient.Client, m rotator, opts rolloutOptions) error {
	if opts.statusOnly {
		r, err := client.MaterialRotation(ctx, m.materialKind())
		if err != nil {
			return err
		}
		return showRotation(c, r)
	}

	leave, err := resolveSkippedIDs(ctx, client, opts.namesToSkip(c))
	if err != nil {
		return err
	}
	r, err := startOrAbortRotation(ctx, client, m, opts, leave)
	if err != nil {
		return err
	}
	if err := m.updateLocalTrust(context.WithoutCancel(ctx), r); err != nil {
		return printJSONStateAndFail(c, r, err)
	}
	r, err = watchRotation(ctx, c, client, r, opts.timeout, m)
	if err != nil {
		return explainUnfinished(c, r, err)
	}
	if err := m.updateLocalTrust(ctx, r); err != nil {
		return printJSONStateAndFail(c, r, err)
	}
	m.onPoll(ctx, r)

	if err := showRotation(c, r); err != nil {
		return err
	}
	if r.State != wire.RotationDone && !opts.abort {
		return fault.New(fault.Refused, "aborted", "the rotation of the %s was aborted: version %d remains valid", materialDisplayName(m.materialKind()), r.Version)
	}
	return nil
}

// resolveSkippedIDs replaces names and selectors by the IDs of their machines. Endpoints stay as they are.
func resolveSkippedIDs(ctx context.Context, client *planeclient.Client, names []string) (resolved []string, err error) {
	for _, name := range names {
		if isEndpointPath(name) {
			resolved = append(resolved, name)
			continue
		}

		if isSelector(name) {
			ids, err := skippedIDsBySelector(ctx, client, name)
			if err != nil {
				return nil, err
			}
			resolved = append(resolved, ids...)
			continue
		}

		m, err := lookup.FindAtPlane(ctx, client, name, true)
		if err != nil {
			return nil, err
		}
		resolved = append(resolved, m.ID)
	}

	return resolved, nil
}

// maxSkipped is how many machines the plane leaves out of one rotation.
const maxSkipped = 1000

// skippedIDsBySelector returns the IDs of the machines that a selector matches. If there are more than maxSkipped, it returns
// only the absent ones.
func skippedIDsBySelector(ctx context.Context, client *planeclient.Client, selector string) (ids []string, err error) {
	machines, err := client.MachineNamesAndIDs(ctx, wire.MachineFilter{LabelSelector: selector})
	if err == nil && len(machines) > maxSkipped {
		machines, err = client.MachineNamesAndIDs(ctx, wire.MachineFilter{LabelSelector: selector, Presence: wire.Absent})
	}
	for _, m := range machines {
		ids = append(ids, m.ID)
	}
	return ids, err
}

// startOrAbortRotation aborts, starts or joins a rotation, as the options ask, and returns its state.
func startOrAbortRotation(
	ctx context.Context, client *planeclient.Client, m rotator, opts rolloutOptions, leave []string,
) (r wire.MaterialRotation, err error) {
	kind := m.materialKind()
	current := func() (wire.MaterialRotation, error) { return client.MaterialRotation(ctx, kind) }
	req := wire.RotationRequest{LeaveBehind: leave}
	if opts.abort {
		req.Action = wire.RotationAbort
		if err := m.prepareAbort(ctx, current, &req); err != nil {
			return r, err
		}
		return client.UpdateRotation(ctx, kind, req)
	}
	if !opts.resumesRotation(kind) {
		req.Action = wire.RotationStart
		joins, err := m.prepareStart(ctx, current, &req)
		if err != nil {
			return r, err
		}
		if !joins {
			return client.UpdateRotation(ctx, kind, req)
		}
	}

	// Join the rotation that is running.
	r, err = current()
	switch {
	case err != nil:
		return r, err
	case opts.resumesRotation(kind) && r.State != wire.RotationRunning:
		to := map[string]string{wire.MaterialURL: " --to URL", wire.MaterialTrust: " --to PIN"}[kind]
		return r, fault.New(fault.Refused, wire.CodeConflict, "no rotation of the %s is running", materialDisplayName(kind)).
			WithHint("fleet rotate %s%s starts one", phrase.RotateSubcommand(kind), to)
	case len(leave) == 0:
		return r, nil
	}
	req.Action = wire.RotationLeave
	return client.UpdateRotation(ctx, kind, req)
}

// errTimedOut is the context's cancellation cause when --timeout expires.
var errTimedOut = errors.New("timed out")

// watchRotation prints each step until the rotation ends. It keeps retrying if the plane is unreachable. It
// returns the last known state even on error.
func watchRotation(
	ctx context.Context, c *command.Call, p *planeclient.Client, r wire.MaterialRotation, limit time.Duration, m rotator,
) (wire.MaterialRotation, error) {
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, errTimedOut)
		defer cancel()
	}

	var lastStep, lastProblem string // what was printed last
	for {
		if step := describeRotationStep(r); step != lastStep && r.State == wire.RotationRunning {
			lastStep = step
			switch {
			case c.JSONLines:
				if err := c.PrintJSON(r); err != nil {
					return r, err
				}
			case !c.WantsJSON():
				c.Notef("%s", step)
			}
		}

		if r.State == wire.RotationDone && !c.WantsJSON() {
			c.Notef("earlier backups do not include this rotation; if you installed the server with planed setup, run: sudo planed backup --server")
		}
		if r.State != wire.RotationRunning {
			return r, nil
		}

		m.onPoll(ctx, r)
		select {
		case <-ctx.Done():
			return r, context.Cause(ctx)
		case <-time.After(rolloutPollInterval):
		}

		next, err := p.MaterialRotation(ctx, r.Kind)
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
			c.Notef("%s; trying again", lastProblem)
		}
	}
}

// printJSONStateAndFail prints a rotation's last known state as JSON, and returns the error that ends the command (R59).
func printJSONStateAndFail(c *command.Call, r wire.MaterialRotation, err error) error {
	if c.WantsJSON() {
		c.PrintJSON(r) // a failed write must not hide err
	}
	return err
}

// explainUnfinished shows the state of a rotation that fleet has stopped watching because of err.
func explainUnfinished(c *command.Call, r wire.MaterialRotation, err error) error {
	if !errors.Is(err, errTimedOut) {
		return printJSONStateAndFail(c, r, err)
	}
	if err := showRotation(c, r); err != nil {
		return err
	}

	description := "waiting for " + r.WaitingFor
	if blocking := blockingStragglers(r.Stragglers); len(blocking) > 0 {
		description = "waiting for stragglers: " + stragglerNames(blocking)
	}
	if r.Problem != "" {
		description = r.Problem
	}

	return fault.New(fault.NotYet, "not_yet", "the rotation of the %s is in step %s: %s", materialDisplayName(r.Kind), r.Step, phrase.Sanitize(description)).
		WithHint("fleet rotate %s --resume keeps waiting; --leave skips a straggler; --abort returns to the previous version", phrase.RotateSubcommand(r.Kind))
}
