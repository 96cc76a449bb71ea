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

// releaseHealthChecks makes and runs the checks that stay after the orders of releases. Only its method loadIfAuthorValid
// reads a stored check for running, so no check starts after its author has ended (R51).
type releaseHealthChecks struct{ *Agent }

// releaseCheckName has a slash, so that no file in the directory of the checks has the same name.
func releaseCheckName(v release.Version) string { return "release/" + v.String() }

// authorFingerprint returns the fingerprint of the key that wrote the work of an order.
func authorFingerprint(o *wire.Order, signer wire.Signer) string {
	return cmp.Or(o.AuthorFingerprint(), signer.Fingerprint)
}

// healthScriptFor returns the check that stays after an order, or nil.
func (r releaseHealthChecks) healthScriptFor(o *wire.Order, req wire.SessionRequest) *release.HealthScript {
	if o.Phases == nil || o.Phases.Verify == nil || o.Release.IsRemoval() {
		return nil
	}

	verify := o.Phases.Verify
	c := &release.HealthScript{Script: verify.Content, Env: map[string]wire.Exact{}, WorkDir: wire.Exact(req.Dir)}
	c.Argv = []wire.Exact{wire.Exact(shim.ScriptFileName(string(verify.Name)))}
	if len(o.Script) > 0 {
		c.Argv = append(c.Argv, o.Argv[1:]...)
	}

	for name, value := range req.Env {
		c.Env[name] = wire.Exact(value)
	}

	if o.Each != nil {
		c.Env["FLEET_EACH"] = wire.Exact(filepath.Join(r.releases.PerMachineFileDir(req.ID), string(o.Each.Name)))
	}

	return c
}

// ownAndPreviousChecks returns the checks that the carrier of an order runs, or nil unless the order has a release and phases.
func (r releaseHealthChecks) ownAndPreviousChecks(ctx context.Context, o *wire.Order, req wire.SessionRequest) *orderrun.ReleaseChecks {
	if o.Release == nil || o.Phases == nil {
		return nil
	}

	checks := &orderrun.ReleaseChecks{EachFileDir: wire.Exact(r.releases.PerMachineFileDir(req.ID))}
	if own := r.healthScriptFor(o, req); own != nil {
		checks.OwnVersion = r.buildVerifyScript(ctx, req.ID, own)
	}

	for _, v := range r.releases.Current() {
		if v.Name == o.Release.Name && v.CheckedByScript {
			checks.PreviousVersion, _ = r.loadIfAuthorValid(ctx, v) // a check that is stopped or damaged counts as none
		}
	}

	return checks
}

// reassignCheckAuthor gives the check of a version that the machine has to the author of a new order of that version. A limited key
// cannot adopt a check, because the script need not be one of its own.
func (r releaseHealthChecks) reassignCheckAuthor(o *wire.Order, signer wire.Signer) {
	if signer.HasAllowlist() {
		return
	}
	if err := r.releases.SetCheckAuthor(o.Release.Name, authorFingerprint(o, signer)); err != nil {
		r.Log.Warn("cannot change the author of a check", "release", o.Release.Name, "error", err)
	}
}

// buildVerifyScript has the variables and the directory of the check's order, but not the order's files.
func (r releaseHealthChecks) buildVerifyScript(ctx context.Context, session string, c *release.HealthScript) *orderrun.VerifyScript {
	dir := r.Account.ExpandHome(string(c.WorkDir))
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(r.Account.Home, dir)
	}

	permanent := &orderrun.VerifyScript{Script: c.Script, ScriptPath: wire.Exact(r.releases.HealthScriptPath(session, c)), Argv: c.Argv, Dir: wire.Exact(dir)}
	for _, variable := range r.healthCheckEnviron(ctx) {
		permanent.Env = append(permanent.Env, wire.Exact(variable))
	}

	for _, name := range slices.Sorted(maps.Keys(c.Env)) {
		permanent.Env = append(permanent.Env, wire.Exact(name)+"="+c.Env[name])
	}

	return permanent
}

// loadIfAuthorValid returns the check of a version, or an order.NotStartedError error if the check must not start.
func (r releaseHealthChecks) loadIfAuthorValid(ctx context.Context, v release.Version) (*orderrun.VerifyScript, error) {
	c, _, err := r.releases.ReadHealthScript(v)
	if err == nil && c.AuthorFingerprint() != "" {
		err = order.CheckAuthorStillValid(r.readableSigners, OrderAudience(r.Dirs.Data), c.AuthorFingerprint(), &v.ReleaseMark, r.readClocks())
	}
	if err != nil {
		return nil, err
	}
	return r.buildVerifyScript(ctx, v.InstallSessionID, &c), nil
}

// forCurrentVersions returns the health checks of the current versions.
func (r releaseHealthChecks) forCurrentVersions() (checks []health.Check) {
	for _, v := range r.releases.Current() {
		if v.CheckedByScript {
			run := func(ctx context.Context) health.Outcome { return r.runUnlessDeploying(ctx, v) }
			checks = append(checks, health.Check{Name: releaseCheckName(v), Timeout: releaseCheckTimeout, Run: run})
		}
	}
	return checks
}

// runUnlessDeploying has no outcome while another version is being installed, which can stop what the check looks at.
func (r releaseHealthChecks) runUnlessDeploying(ctx context.Context, v release.Version) health.Outcome {
	if r.releases.IsDeploying(v.Name) {
		return health.Outcome{}
	}
	outcome := r.run(ctx, v)
	if r.releases.IsDeploying(v.Name) {
		return health.Outcome{}
	}
	return outcome
}

func (r releaseHealthChecks) run(ctx context.Context, v release.Version) health.Outcome {
	c, err := r.loadIfAuthorValid(ctx, v)
	if notStarted, ok := errors.AsType[*order.NotStartedError](err); ok {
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

	outcome := health.Execute(ctx, r.sessions.NewHealthCheckJob(), cmd.Args[0], cmd.Dir, cmd.Env, cmd.Args[1:]...)
	if outcome.State == wire.HealthWarning { // a verification knows only success and failure
		outcome.State = wire.HealthCritical
	}

	return outcome
}
