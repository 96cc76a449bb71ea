package steps

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/lock"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// ServiceStep is the part of the service step that runs on the machine. Its caller must exclude other runs.
type ServiceStep struct {
	Local
	// LaunchFrom starts a service manager plugin of an installed version.
	LaunchFrom func(ctx context.Context, version, name string) (osservice.Manager, error)
	// Retry is the argument of servicestate.Pending.
	Retry bool
}

func (s ServiceStep) link(name string) string {
	to, _ := os.Readlink(filepath.Join(s.Dirs.Data, name))
	return filepath.Base(to)
}

// Current returns the content hash of the current version.
func (s ServiceStep) Current() string { return s.link(agentpath.CurrentLink) }

func (s ServiceStep) newChange(ctx context.Context, req ServiceRequest) (*serviceChange, error) {
	inst, err := s.find(ctx, s.newProgress().env)
	if err != nil {
		return nil, err
	}

	record, err := inst.ReadRecord(ctx)
	if err != nil {
		return nil, err
	}
	if record == nil {
		return nil, errors.New("no service is registered")
	}

	inst.UseRecord(record)
	// The version that is being applied comes last, because it is the least likely to have written the old files.
	versions := []string{s.Current(), s.link(agentpath.PreviousLink)}
	versions = slices.DeleteFunc(versions, func(v string) bool { return v == req.Version || v == "." })
	return &serviceChange{inst: inst, req: req, launch: s.LaunchFrom, versions: append(versions, req.Version)}, nil
}

// Apply undoes an interrupted change, and then applies the files of a version.
func (s ServiceStep) Apply(ctx context.Context, req ServiceRequest) (ServiceOutcome, error) {
	c, err := s.newChange(ctx, req)
	if err != nil {
		return ServiceOutcome{}, err
	}

	if err := c.recover(ctx); err != nil {
		return ServiceOutcome{}, err
	}

	var outcome ServiceOutcome
	if err = c.render(ctx); err == nil {
		outcome, err = c.run(ctx)
	}

	switch {
	case fault.CodeOf(err) == plugin.CodeMissing: // a released install left the plugin on the workstation
		return ServiceOutcome{NeedsWorkstation: true}, nil
	case pluginUnavailable(err):
		why := outdated("the machine cannot run the plugin: "+err.Error(), updateOverSSH)
		return ServiceOutcome{NeedsWorkstation: true, Outdated: why}, c.keep(ctx, why)
	}

	return outcome, err
}

// Recover undoes an interrupted change.
func (s ServiceStep) Recover(ctx context.Context) error {
	c, err := s.newChange(ctx, ServiceRequest{})
	if err != nil {
		return err
	}
	return c.recover(ctx)
}

// AwaitTurn takes the install lock if the current version's files remain to be applied, and reports whether they do. That
// is so if a released installer or the guard changed the version. It takes the lock only then, because an install
// that finds it taken fails.
func (s ServiceStep) AwaitTurn(ctx context.Context) (bool, error) {
	c, err := s.newChange(ctx, ServiceRequest{Version: s.Current()})
	if err != nil {
		return false, err
	}
	if !c.worthTrying(ctx) {
		return false, nil
	}

	if err := c.inst.awaitRestart(ctx, wire.AgentStatus{}); err != nil { // without the plane, even good files would fail
		return false, err
	}

	try := func() error {
		if !s.pending() {
			return nil
		}
		return lock.Try(ctx, s.Dirs.Data)
	}

	for err = lock.Wait(ctx, try, func() {}); HasCode(err, lock.CodeHeld) && ctx.Err() == nil; {
		err = lock.Wait(ctx, try, func() {})
	}

	return err == nil && s.pending(), err
}

func (s ServiceStep) pending() bool { return servicestate.Pending(s.Dirs.Data, s.Current(), s.Retry) }

// worthTrying reports whether the step would change the files or the warning. It needs no lock.
func (c *serviceChange) worthTrying(ctx context.Context) bool {
	if _, err := os.Lstat(c.journalFile()); err == nil {
		return true
	}

	err := c.render(ctx)
	if err == nil {
		err = c.compare(ctx)
	}

	warns := c.state.Outdated != nil && c.state.Version == c.req.Version
	switch {
	case err != nil:
		return fault.CodeOf(err) != plugin.CodeMissing
	case !c.differs:
		return warns
	}

	return !warns || c.limit(0) == nil
}

// CatchUp applies the current version's files after AwaitTurn. It records a failure, so that the restarted agent
// does not try again.
func (s ServiceStep) CatchUp(ctx context.Context) (ServiceOutcome, error) {
	req := ServiceRequest{Version: s.Current(), Unattended: true}
	if err := s.Recover(ctx); err != nil || !s.pending() {
		return ServiceOutcome{}, err
	}

	outcome, failure := s.Apply(ctx, req)
	if failure == nil {
		return outcome, nil
	}

	c, err := s.newChange(ctx, req)
	if err == nil {
		c.state = servicestate.Read(s.Dirs.Data)
		err = c.keep(ctx, outdated("the new ones do not work", updateWhenFixed))
	}

	return outcome, errors.Join(failure, err)
}

// SwitchManager moves the agent to another service manager.
func (l Local) SwitchManager(ctx context.Context, name string) error {
	inst, err := l.open(ctx, l.newProgress(), (*Installation).LockAndRead)
	if err != nil {
		return err
	}
	return inst.SwitchManager(ctx, inst.Found.Current, name)
}

// SwitchManager moves the agent to another service manager, whose plugin is in the given version.
func (inst *Installation) SwitchManager(ctx context.Context, version, name string) error {
	outcome, err := inst.ApplyService(ctx, ServiceRequest{Version: version, Manager: name}, "")
	if err != nil || outcome.Applied {
		return err
	}
	why := "the machine's version of the agent is too old or does not have that plugin; update it first"
	if inst.Found.Latched {
		why = "a user stopped the agent; start it first"
	} else if outcome.Outdated != nil {
		why = outcome.Outdated.Detail
	}
	return fault.New(fault.Refused, "service_manager", "cannot switch from %s to %s: %s", inst.Record.Manager, name, why)
}
