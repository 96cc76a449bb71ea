package steps

import (
	"context"
	"errors"
	"fmt"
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

// LocalServiceStep is the part of the service step that runs on the machine. Its caller must exclude other runs.
type LocalServiceStep struct {
	LocalMaintainer
	// LaunchVersionPlugin starts a service manager plugin of an installed version.
	LaunchVersionPlugin func(ctx context.Context, version, name string) (osservice.ManagerPlugin, error)
	// RetryFailed is the argument of servicestate.NeedsApply.
	RetryFailed bool
}

func (s LocalServiceStep) readVersionLink(name string) string {
	to, _ := os.Readlink(filepath.Join(s.Dirs.Data, name))
	return filepath.Base(to)
}

// CurrentVersion returns the content hash of the current version.
func (s LocalServiceStep) CurrentVersion() string { return s.readVersionLink(agentpath.CurrentLink) }

func (s LocalServiceStep) newChange(ctx context.Context, req ServiceRequest) (*serviceChange, error) {
	inst, err := s.findInstallation(ctx, s.newStepRunner().deps)
	if err != nil {
		return nil, err
	}

	record, err := inst.ReadServiceRecord(ctx)
	if err != nil {
		return nil, err
	}
	if record == nil {
		return nil, errors.New("no service is registered")
	}

	inst.SetServiceRecord(record)
	// The version that is being applied comes last, because it is the least likely to have written the old files.
	versions := []string{s.CurrentVersion(), s.readVersionLink(agentpath.PreviousLink)}
	versions = slices.DeleteFunc(versions, func(v string) bool { return v == req.VersionID || v == "." })
	return &serviceChange{inst: inst, req: req, launchPlugin: s.LaunchVersionPlugin, possibleWriterVersions: append(versions, req.VersionID)}, nil
}

// Apply undoes an interrupted change, and then applies the files of a version.
func (s LocalServiceStep) Apply(ctx context.Context, req ServiceRequest) (ServiceOutcome, error) {
	c, err := s.newChange(ctx, req)
	if err != nil {
		return ServiceOutcome{}, err
	}

	if err := c.undoInterrupted(ctx); err != nil {
		return ServiceOutcome{}, err
	}

	var outcome ServiceOutcome
	if err = c.renderNextConfig(ctx); err == nil {
		err = c.checkStatusCall(ctx)
	}
	if err == nil {
		outcome, err = c.run(ctx)
	}

	switch {
	case fault.CodeOf(err) == plugin.CodeMissing: // a released install left the plugin on the workstation
		return ServiceOutcome{NeedsWorkstation: true}, nil
	case pluginUnavailable(err):
		why := outdatedWarning("the machine cannot run the plugin: "+err.Error(), updateOverSSH)
		return ServiceOutcome{NeedsWorkstation: true, OutdatedWarning: why}, c.recordOldFilesKept(ctx, why)
	}

	return outcome, err
}

// checkStatusCall returns an error if the new plugin crashes in Status, which an update with the same files would not call. A
// crash that the machine's other version has too must not prevent updates.
func (c *serviceChange) checkStatusCall(ctx context.Context) error {
	callStatus := func(l serviceConfig) error {
		s, err := c.launchServicePlugin(ctx, l)
		if err != nil {
			return err
		}
		defer c.inst.deps.CloseManager(s.Manager)
		_, err = s.Manager.Status(ctx, s.Host, s.Spec)
		return err
	}

	err := callStatus(c.nextConfig)
	if !pluginCrashed(err) {
		return nil
	}
	if other := c.possibleWriterVersions[0]; !c.switchesManager() && pluginCrashed(callStatus(c.recordedConfig(other))) {
		return nil
	}
	return fmt.Errorf("cannot read the status of the agent's service: %w", err)
}

// UndoInterruptedChange undoes an interrupted change.
func (s LocalServiceStep) UndoInterruptedChange(ctx context.Context) error {
	c, err := s.newChange(ctx, ServiceRequest{})
	if err != nil {
		return err
	}
	return c.undoInterrupted(ctx)
}

// LockIfFilesPending takes the install lock if the current version's files remain to be applied, and reports whether they do. That
// is so if a released installer or the guard changed the version. It takes the lock only then, because an install
// that finds it taken fails.
func (s LocalServiceStep) LockIfFilesPending(ctx context.Context) (bool, error) {
	c, err := s.newChange(ctx, ServiceRequest{VersionID: s.CurrentVersion()})
	if err != nil {
		return false, err
	}
	if !c.wouldChangeAnything(ctx) {
		return false, nil
	}

	if err := c.inst.awaitCheckInAfterRestart(ctx, wire.AgentStatus{}); err != nil { // without the plane, even good files would fail
		return false, err
	}

	try := func() error {
		if !s.filesNeedApply() {
			return nil
		}
		return lock.Try(ctx, s.Dirs.Data)
	}

	for err = lock.RetryWhileHeld(ctx, try, func() {}); HasCode(err, lock.CodeHeld) && ctx.Err() == nil; {
		err = lock.RetryWhileHeld(ctx, try, func() {})
	}

	return err == nil && s.filesNeedApply(), err
}

func (s LocalServiceStep) filesNeedApply() bool {
	return servicestate.NeedsApply(s.Dirs.Data, s.CurrentVersion(), s.RetryFailed)
}

// wouldChangeAnything reports whether the step would change the files or the warning. It needs no lock.
func (c *serviceChange) wouldChangeAnything(ctx context.Context) bool {
	if _, err := os.Lstat(c.journalFile()); err == nil {
		return true
	}

	err := c.renderNextConfig(ctx)
	if err == nil {
		err = c.compareFiles(ctx)
	}

	warns := c.priorState.OutdatedWarning != nil && c.priorState.AppliedVersionID == c.req.VersionID
	switch {
	case err != nil:
		return fault.CodeOf(err) != plugin.CodeMissing
	case !c.filesDiffer:
		return warns
	}

	return !warns || c.refusalReason(0) == nil
}

// ApplyPendingFiles applies the current version's files after LockIfFilesPending. It records a failure, so that the restarted agent
// does not try again.
func (s LocalServiceStep) ApplyPendingFiles(ctx context.Context) (ServiceOutcome, error) {
	req := ServiceRequest{VersionID: s.CurrentVersion(), Unattended: true}
	if err := s.UndoInterruptedChange(ctx); err != nil || !s.filesNeedApply() {
		return ServiceOutcome{}, err
	}

	outcome, failure := s.Apply(ctx, req)
	if failure == nil {
		return outcome, nil
	}

	c, err := s.newChange(ctx, req)
	if err == nil {
		c.priorState = servicestate.Read(s.Dirs.Data)
		err = c.recordOldFilesKept(ctx, outdatedWarning("the new ones do not work", updateWhenFixed))
	}

	return outcome, errors.Join(failure, err)
}

// switchManager moves the agent to another service manager, whose plugin is in the given version.
func (inst *Installation) switchManager(ctx context.Context, version, name string) error {
	outcome, err := inst.ApplyServiceFiles(ctx, ServiceRequest{VersionID: version, SwitchToManager: name}, "")
	if err != nil || outcome.Applied {
		return err
	}
	why := "the machine's version of the agent is too old or does not have that plugin; update it first"
	if inst.DiskState.HasStopLatch {
		why = "a user stopped the agent; start it first"
	} else if outcome.OutdatedWarning != nil {
		why = outcome.OutdatedWarning.Detail
	}
	return fault.New(fault.Refused, "service_manager", "cannot switch from %s to %s: %s", inst.ServiceRecord.Manager, name, why)
}
