package agent

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/agentd/health"
	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/orderrun"
	"fleet.example/fleet/agentd/release"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

// releaseCheckTimeout is the time that a verification gives one try.
const releaseCheckTimeout = time.Minute

// releaseChecks makes and runs the checks that stay after the orders of releases. Only its method load reads a stored
// check for running, so no check starts after its author has ended (R51).
type releaseChecks struct{ *Agent }

// healthCheckName has a slash, so that no file in the directory of the checks has the same name.
func healthCheckName(v release.Version) string { return "release/" + v.String() }

// authorOf returns the fingerprint of the key that wrote the work of an order.
func authorOf(o *wire.Order, signer wire.Signer) string {
	return cmp.Or(o.Author(), signer.Fingerprint)
}

// scriptFor returns the check that stays after an order, or nil.
func (a releaseChecks) scriptFor(o *wire.Order, req wire.SessionRequest) *release.HealthScript {
	if o.Phases == nil || o.Phases.Verify == nil || o.Release.IsRemoval() {
		return nil
	}

	verify := o.Phases.Verify
	c := &release.HealthScript{Script: verify.Content, Env: map[string]wire.Exact{}, Dir: wire.Exact(req.Dir)}
	c.Argv = []wire.Exact{wire.Exact(shim.ScriptName(string(verify.Name)))}
	if len(o.Script) > 0 {
		c.Argv = append(c.Argv, o.Argv[1:]...)
	}

	for name, value := range req.Env {
		c.Env[name] = wire.Exact(value)
	}

	if o.Each != nil {
		c.Env["FLEET_EACH"] = wire.Exact(filepath.Join(a.releases.EachDir(req.ID), string(o.Each.Name)))
	}

	return c
}

// forCarrier returns the checks that the carrier of an order runs, or nil unless the order has a release and phases.
func (a releaseChecks) forCarrier(ctx context.Context, o *wire.Order, req wire.SessionRequest) *orderrun.Checks {
	if o.Release == nil || o.Phases == nil {
		return nil
	}

	checks := &orderrun.Checks{EachDir: wire.Exact(a.releases.EachDir(req.ID))}
	if own := a.scriptFor(o, req); own != nil {
		checks.Own = a.permanentForm(ctx, req.ID, own)
	}

	for _, v := range a.releases.Current() {
		if v.Name == o.Release.Name && v.Checked {
			checks.Previous, _ = a.load(ctx, v) // a check that is stopped or damaged counts as none
		}
	}

	return checks
}

// transferAuthorship gives the check of a version that the machine has to the author of a new order of that version. A limited key
// cannot adopt a check, because the script need not be one of its own.
func (a releaseChecks) transferAuthorship(o *wire.Order, signer wire.Signer) {
	if signer.HasAllowlist() {
		return
	}
	if err := a.releases.SetAuthor(o.Release.Name, authorOf(o, signer)); err != nil {
		a.Log.Warn("cannot change the author of a check", "release", o.Release.Name, "error", err)
	}
}

// permanentForm has the variables and the directory of the check's order, but not the order's files.
func (a releaseChecks) permanentForm(ctx context.Context, session string, c *release.HealthScript) *orderrun.VerifyScript {
	dir := a.Account.ExpandHome(string(c.Dir))
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(a.Account.Home, dir)
	}

	permanent := &orderrun.VerifyScript{Script: c.Script, Path: wire.Exact(a.releases.ScriptPath(session, c)), Argv: c.Argv, Dir: wire.Exact(dir)}
	for _, variable := range a.healthCheckEnviron(ctx) {
		permanent.Env = append(permanent.Env, wire.Exact(variable))
	}

	for _, name := range slices.Sorted(maps.Keys(c.Env)) {
		permanent.Env = append(permanent.Env, wire.Exact(name)+"="+c.Env[name])
	}

	return permanent
}

// load returns the check of a version, or an order.NotStarted error if the check must not start.
func (a releaseChecks) load(ctx context.Context, v release.Version) (*orderrun.VerifyScript, error) {
	c, _, err := a.releases.ReadCheck(v)
	if err == nil && c.Author() != "" {
		err = order.CheckAuthor(a.readableSigners, OrderAudience(a.Dirs.Data), c.Author(), &v.ReleaseMark, a.clocks())
	}
	if err != nil {
		return nil, err
	}
	return a.permanentForm(ctx, v.Session, &c), nil
}

// all returns the health checks of the current versions.
func (a releaseChecks) all() (checks []health.Check) {
	for _, v := range a.releases.Current() {
		if v.Checked {
			run := func(ctx context.Context) health.Outcome { return a.runUnlessDeploying(ctx, v) }
			checks = append(checks, health.Check{Name: healthCheckName(v), Timeout: releaseCheckTimeout, Run: run})
		}
	}
	return checks
}

// runUnlessDeploying has no outcome while another version is being installed, which can stop what the check looks at.
func (a releaseChecks) runUnlessDeploying(ctx context.Context, v release.Version) health.Outcome {
	if a.releases.IsDeploying(v.Name) {
		return health.Outcome{}
	}
	outcome := a.run(ctx, v)
	if a.releases.IsDeploying(v.Name) {
		return health.Outcome{}
	}
	return outcome
}

func (a releaseChecks) run(ctx context.Context, v release.Version) health.Outcome {
	c, err := a.load(ctx, v)
	if notStarted, ok := errors.AsType[*order.NotStarted](err); ok {
		if notStarted.Code == wire.OrderAuthorEnded {
			return health.Outcome{State: wire.HealthStopped, Reason: "if you trust the version, run: fleet release keep " + v.Name}
		}
		err = errors.New(notStarted.Code)
	}
	if err != nil {
		return health.CannotStartOutcome(err)
	}

	cmd, err := c.Command()
	if err != nil {
		return health.CannotStartOutcome(err)
	}

	outcome := health.Execute(ctx, a.sessions.NewHealthCheckJob(), cmd.Args[0], cmd.Dir, cmd.Env, cmd.Args[1:]...)
	if outcome.State == wire.HealthWarning { // a verification knows only success and failure
		outcome.State = wire.HealthCritical
	}

	return outcome
}
