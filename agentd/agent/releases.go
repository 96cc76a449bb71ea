package agent

import (
	"context"
	"errors"
	"path/filepath"

	"fleet.example/fleet/agentd/health"
	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/release"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func (a *Agent) setUpReleases() {
	a.releases = &release.Keeper{
		StatePath: filepath.Join(a.Dirs.Data, agentpath.ReleasesFile),
		ChecksDir: filepath.Join(a.Dirs.Data, agentpath.ReleaseChecksDir),
		OnCurrentChange: func() {
			a.healthChecks.RunSoon()
			a.checkInSoon()
		},
	}

	if err := a.releases.Load(); err != nil {
		a.Log.Error("this machine does not know its releases", "error", err)
	}
	a.releases.ForgetFormerIDVersions(a.credentials.MachineID())
}

// resolveReleaseAttempts records the versions whose orders have succeeded.
func (a *Agent) resolveReleaseAttempts() {
	r := a.orderRunner.Load()
	if r == nil {
		return
	}
	err := a.releases.ResolveAttempts(func(session string) release.Outcome { return a.releaseOutcomeOf(session, r.Journal) })
	if failed := err != nil; a.resolveAttemptsErrLogged.Swap(failed) != failed && failed {
		a.Log.Warn("cannot record the machine's releases; trying again", "error", err)
	}
}

// releaseOutcomeOf leaves a missing session to the runner, because it can still appear after a crash.
func (a *Agent) releaseOutcomeOf(session string, j *order.Journal) release.Outcome {
	switch o := a.sessions.Outcome(session); {
	case o.State == wire.SessionExited && o.ExitCode == 0 && o.CutOffCause == "":
		if a.sessions.OrderWarning(session) == wire.WarningCheckNotKept {
			return release.SucceededWithoutCheck
		}
		return release.Succeeded
	case o.State == wire.SessionExited:
		return release.Failed
	case o.State != wire.SessionGone:
		return release.Undecided
	}

	for _, e := range j.RunningOrUnconfirmed() {
		if e.SessionID == session && e.State == wire.OrderRunning {
			return release.Undecided
		}
	}

	return release.Failed
}

// startRelease is Start for the order of a release (R51).
func (s *orderSessions) startRelease(ctx context.Context, o *wire.Order, id string, begin func() error) error {
	s.resolveReleaseAttempts()
	switch err := s.releases.ReserveAttempt(o, id, s.planeNow()); {
	case errors.Is(err, release.ErrAlreadyCurrent):
		return s.startCommandSession(ctx, alreadyCurrentOrder(o), id, func(wire.SessionRequest) error {
			if err := begin(); err != nil {
				return err
			}
			s.releaseChecks.reassignCheckAuthor(o, order.SignerOf(ctx))
			return nil
		})
	case err != nil:
		return ReserveErrorToNotStarted(err)
	}
	defer s.releases.ClearStartingMark(o.Release.Name)

	return s.startCommandSession(ctx, o, id, func(req wire.SessionRequest) error {
		if err := s.releases.RecordAttempt(o.Release.Name, s.releaseChecks.healthScriptFor(o, req)); err != nil {
			return err
		}
		return begin()
	})
}

// ReserveErrorToNotStarted translates an error of release.Keeper.ReserveAttempt into one that package order understands.
func ReserveErrorToNotStarted(err error) error {
	refused := func(code string) error { return &order.NotStartedError{State: wire.OrderRefused, Code: code} }
	switch {
	case errors.Is(err, release.ErrOlderVersion):
		return refused(wire.OrderReleaseOlder)
	case errors.Is(err, release.ErrEntryOlder):
		return refused(wire.OrderEntryOlder)
	case errors.Is(err, release.ErrFutureVersion):
		return refused(wire.OrderReleaseAhead)
	case errors.Is(err, release.ErrTooManyReleases):
		return refused(wire.OrderReleasesFull)
	case errors.Is(err, release.ErrBusy):
		return &order.NotStartedError{State: wire.OrderWaiting, Code: wire.OrderWaitsTurn}
	}

	return err
}

// alreadyCurrentOrder returns the order that takes the place of one whose version the machine has.
func alreadyCurrentOrder(o *wire.Order) *wire.Order {
	line := "agentd: this machine already has " + o.Release.String() + ", so nothing was run"
	if o.Release.IsRemoval() {
		line = "agentd: this machine has already removed the release " + o.Release.Name
	}
	idle := &wire.Order{ID: o.ID, Machine: o.Machine, Argv: []wire.Exact{"/bin/sh", "-c", `echo "$0"`, wire.Exact(line)},
		SignedAt: o.SignedAt, ExpiresAt: o.ExpiresAt}
	if o.Depot != nil {
		idle.Depot = new(*o.Depot)
		idle.Depot.Files = nil
	}
	return idle
}

// BuildReleaseReport returns wire.OrderReport.Releases. It reads only memory.
func BuildReleaseReport(releases *release.Keeper, checks *health.Keeper) []wire.MachineRelease {
	current := releases.Current()
	if current == nil {
		return nil
	}
	reported := []wire.MachineRelease{}
	for _, v := range current {
		reported = append(reported, wire.MachineRelease{ReleaseMark: v.ReleaseMark,
			Unhealthy:       v.CheckedByScript && checks.IsFailingRepeatedly(releaseCheckName(v)),
			EachEntryNumber: v.EntryNumber, HealthCheckStopped: checks.IsCheckStopped(releaseCheckName(v)),
			CheckUnboundToAuthor: v.CheckedByScript && !v.CheckBoundToAuthor})
	}
	return reported
}
