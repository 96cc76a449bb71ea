package agent

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/agentd/health"
	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/release"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/place"
)

// releaseCheckLimit is the time that a verification gives one try.
const releaseCheckLimit = time.Minute

func (a *Agent) setUpReleases() {
	a.releases = &release.Keeper{
		File: filepath.Join(a.Dirs.Data, place.ReleasesFile),
		Dir:  filepath.Join(a.Dirs.Data, place.ReleaseChecksDir),
		Changed: func() {
			a.health.Refresh()
			a.checkSoon()
		},
	}
	if err := a.releases.Load(); err != nil {
		a.Log.Error("this machine does not know its releases", "error", err)
	}
}

// settleReleases records the versions whose orders have succeeded.
func (a *Agent) settleReleases() {
	r := a.orders.Load()
	if r == nil {
		return
	}
	err := a.releases.Settle(func(session string) release.Fate { return a.fateOf(session, r.Journal) })
	if failed := err != nil; a.releasesFailed.Swap(failed) != failed && failed {
		a.Log.Warn("cannot record the machine's releases; trying again", "error", err)
	}
}

// fateOf leaves a missing session to the runner, because it can still appear after a crash.
func (a *Agent) fateOf(session string, j *order.Journal) release.Fate {
	switch o := a.sessions.Outcome(session); {
	case o.State == wire.SessionExited && o.Exit == 0 && o.CutOff == "":
		return release.Succeeded
	case o.State == wire.SessionExited:
		return release.Failed
	case o.State != wire.SessionGone:
		return release.Undecided
	}
	for _, e := range j.Orders() {
		if e.Session == session && e.State == wire.OrderRunning {
			return release.Undecided
		}
	}
	return release.Failed
}

// startRelease is Start for the order of a release (R51).
func (s *orderSessions) startRelease(ctx context.Context, o *wire.Order, id string, begin func() error) error {
	s.settle()
	refused := func(code string) error { return &order.NotStarted{State: wire.OrderRefused, Code: code} }
	switch err := s.releases.Reserve(*o.Release, id, s.planeNow()); {
	case errors.Is(err, release.ErrCurrent):
		return s.startSession(ctx, nothingToDo(o), id, func(wire.SessionRequest) error { return begin() })
	case errors.Is(err, release.ErrOlder):
		return refused(wire.OrderReleaseOlder)
	case errors.Is(err, release.ErrAhead):
		return refused(wire.OrderReleaseAhead)
	case errors.Is(err, release.ErrFull):
		return refused(wire.OrderReleasesFull)
	case errors.Is(err, release.ErrBusy):
		return &order.NotStarted{State: wire.OrderWaiting, Code: wire.OrderWaitsTurn}
	case err != nil:
		return err
	}
	defer s.releases.Started(o.Release.Name)
	return s.startSession(ctx, o, id, func(req wire.SessionRequest) error {
		if err := s.releases.Record(o.Release.Name, checkOf(o, req)); err != nil {
			return err
		}
		return begin()
	})
}

// nothingToDo returns the order that takes the place of one whose version the machine has.
func nothingToDo(o *wire.Order) *wire.Order {
	line := "agentd: this machine already has " + o.Release.String() + ", so nothing has run"
	if o.Release.Removes() {
		line = "agentd: this machine has already forgotten the release " + o.Release.Name
	}
	idle := &wire.Order{ID: o.ID, Machine: o.Machine, Argv: []wire.Exact{"/bin/sh", "-c", `echo "$0"`, wire.Exact(line)},
		SignedAt: o.SignedAt, ExpiresAt: o.ExpiresAt}
	if o.Depot != nil {
		idle.Depot = new(*o.Depot)
		idle.Depot.Files = nil
	}
	return idle
}

// checkOf returns the check that stays after an order, or nil.
func checkOf(o *wire.Order, req wire.SessionRequest) *release.Check {
	if o.Phases == nil || o.Phases.Verify == nil {
		return nil
	}
	verify := o.Phases.Verify
	c := &release.Check{Script: verify.Content, Env: map[string]wire.Exact{}, Dir: wire.Exact(req.Dir)}
	c.Argv = []wire.Exact{wire.Exact(shim.ScriptName(string(verify.Name)))}
	if len(o.Script) > 0 {
		c.Argv = append(c.Argv, o.Argv[1:]...)
	}
	for name, value := range req.Env {
		c.Env[name] = wire.Exact(value)
	}
	return c
}

// checkName has a slash, so that no file in the directory of the checks has the same name.
func checkName(v release.Version) string { return "release/" + v.String() }

// releaseChecks returns the health checks of the current versions.
func (a *Agent) releaseChecks() (checks []health.Check) {
	for _, v := range a.releases.Current() {
		if v.Checked {
			run := func(ctx context.Context) health.Outcome { return a.checkUnlessDeploying(ctx, v) }
			checks = append(checks, health.Check{Name: checkName(v), Limit: releaseCheckLimit, Run: run})
		}
	}
	return checks
}

// checkUnlessDeploying has no outcome while another version is being installed, which can stop what the check looks at.
func (a *Agent) checkUnlessDeploying(ctx context.Context, v release.Version) health.Outcome {
	if a.releases.Deploying(v.Name) {
		return health.Outcome{}
	}
	outcome := a.runReleaseCheck(ctx, v)
	if a.releases.Deploying(v.Name) {
		return health.Outcome{}
	}
	return outcome
}

// runReleaseCheck runs the script that has verified a version, as its order did, but without the order's files.
func (a *Agent) runReleaseCheck(ctx context.Context, v release.Version) health.Outcome {
	c, path, err := a.releases.ReadCheck(v)
	if err != nil {
		return health.CannotStart(err)
	}
	dir := a.Account.Expand(string(c.Dir))
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(a.Account.Home, dir)
	}
	var given []string
	for _, word := range c.Argv {
		given = append(given, string(word))
	}
	program, argv, err := shim.ScriptCommand(c.Script, path, given, dir)
	if err != nil {
		return health.CannotStart(err)
	}
	env := a.checkEnviron(ctx)
	for _, name := range slices.Sorted(maps.Keys(c.Env)) {
		env = append(env, name+"="+string(c.Env[name]))
	}
	outcome := health.Execute(ctx, a.sessions.NewCheck(), program, dir, env, argv[1:]...)
	if outcome.State == wire.HealthWarning { // a verification knows only success and failure
		outcome.State = wire.HealthCritical
	}
	return outcome
}

// reportedReleases returns wire.OrderReport.Releases. It reads only memory.
func (a *Agent) reportedReleases() []wire.MachineRelease {
	current := a.releases.Current()
	if current == nil {
		return nil
	}
	reported := []wire.MachineRelease{}
	for _, v := range current {
		reported = append(reported, wire.MachineRelease{ReleaseMark: v.ReleaseMark, Unhealthy: v.Checked && a.health.Fails(checkName(v))})
	}
	return reported
}
