package steps

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/plugins/sdk"
)

// Activation makes a version the machine's running service, for an install over SSH and for a join. The caller holds the lock
// and has launched the service manager's plugin. It calls StartService and then AwaitCheckInAndCommit. If the target may differ
// from the current version, it calls SelectVersion before them, and Undo if one of them fails.
type Activation struct {
	Runner *StepRunner
	Inst   *Installation
	// TargetVersion is the content hash of the version that agentd should run. It becomes the old one if the switch is deferred.
	TargetVersion string
	// Deferral says which work keeps the old version running (R4), or is nil.
	Deferral *fault.Error
	// StoreSettings, unless it is nil, runs once the service is registered. It reports whether agentd needs a restart.
	StoreSettings func(context.Context) (needsRestart bool, _ error)
	// EnableLingerAsRoot is passed to osservice.Service.
	EnableLingerAsRoot func(context.Context)
	// Registration is set by StartService.
	Registration osservice.Registration

	needsTrial      bool   // the new version gets a trial run before it becomes current
	fallbackVersion string // the version to roll back to, or ""
}

// SelectVersion decides how the target replaces the current version. If agentd is running, the target gets a trial run later.
// Otherwise it becomes current immediately.
func (a *Activation) SelectVersion(ctx context.Context) error {
	inst := a.Inst
	if inst.DiskState.CurrentVersion == a.TargetVersion {
		return nil
	}

	if inst.DiskState.CurrentVersion != "" {
		err := inst.RequireIdle(ctx)
		if HasCode(err, wire.CodeDeferred) {
			a.keepCurrentVersion(err)
			return nil
		}
		a.needsTrial = err == nil && !inst.DiskState.HasStopLatch
	}

	a.fallbackVersion = inst.fallbackFor(a.TargetVersion)
	return a.change().selectTarget(ctx, a.needsTrial)
}

func (a *Activation) change() VersionChange {
	return VersionChange{Runner: a.Runner, Inst: a.Inst, FallbackVersion: a.fallbackVersion, TargetVersion: a.TargetVersion}
}

func (a *Activation) keepCurrentVersion(deferral error) {
	a.Deferral = fault.Of(deferral)
	a.TargetVersion = a.Inst.DiskState.CurrentVersion
	a.fallbackVersion = ""
	a.needsTrial = false
}

// StartService registers agentd, starts it unless a user stopped it (R29), and flushes the disks. It also flushes after a
// failure, because the service of an agent that is stopped or slow to start stays registered.
func (a *Activation) StartService(ctx context.Context) (unchanged bool, err error) {
	unchanged, err = a.registerAndStart(ctx)
	flushErr := osservice.SyncFileSystems(ctx, a.Inst.RemoteShell)
	if err != nil {
		return unchanged, err
	}
	return unchanged, flushErr
}

func (a *Activation) registerAndStart(ctx context.Context) (unchanged bool, err error) {
	inst := a.Inst
	replaced, err := a.updateServiceIfChanged(ctx)
	if err != nil {
		return false, err
	}

	s := inst.AgentService()
	if err := s.ChooseUniqueName(ctx, inst.RemoteShell, inst.ServiceRecord); err != nil {
		return false, err
	}

	renamed := s.Spec.Name != osservice.RecordedServiceName(inst.Dirs.Data, inst.ServiceRecord)
	s.EnableLingerAsRoot = a.EnableLingerAsRoot
	if a.Registration, err = s.Register(ctx, a.TargetVersion, inst.ServiceRecord); err != nil {
		return false, err
	}

	inst.ServiceRecord = &a.Registration.Record
	running := a.Registration.PreviousStatus.State == sdk.StateRunning
	raised, err := inst.updateLimitsDropIn(ctx, s, running)
	needsRestart := a.fallbackVersion != ""
	if err == nil && a.StoreSettings != nil {
		var changed bool
		changed, err = a.StoreSettings(ctx)
		needsRestart = needsRestart || changed
	}
	if err != nil || inst.DiskState.HasStopLatch {
		return false, err
	}

	stale := running && (needsRestart || a.isAgentOutdated(ctx))
	filesChanged := a.Registration.FilesChanged || raised
	switch {
	case a.needsTrial:
		err = a.startTrial(ctx, s, renamed)
	case stale:
		err = inst.restartAgent(ctx, s)
	case running && filesChanged:
		err = s.Restart(ctx)
	case !running:
		s.Start(ctx)
	}
	if err != nil {
		return false, err
	}

	wasUntouched := running && !replaced && !filesChanged && !stale
	return wasUntouched, s.AwaitRunning(ctx)
}

// isAgentOutdated reports whether the running agentd is behind the files on disk. An earlier install may have been interrupted
// after it made the new version current.
func (a *Activation) isAgentOutdated(ctx context.Context) bool {
	return !a.Inst.MayBeRunningVersion(ctx, a.TargetVersion) || a.Inst.needsCredentialReload(ctx)
}

// updateServiceIfChanged runs the service step if a registered service gets other files or another service manager.
func (a *Activation) updateServiceIfChanged(ctx context.Context) (replaced bool, err error) {
	inst := a.Inst
	if inst.ServiceRecord == nil {
		return false, nil
	}

	if name := inst.ManagerName(); name != inst.ServiceRecord.Manager {
		if err := inst.switchManager(ctx, a.TargetVersion, name); err != nil {
			return false, err
		}
		return true, inst.ChooseAndLaunchManager(ctx, "")
	}

	s := inst.AgentService()
	if err := s.ChooseUniqueName(ctx, inst.RemoteShell, inst.ServiceRecord); err != nil || !s.IsRegisteredAs(inst.ServiceRecord) {
		return false, err
	}

	if differ, err := s.FilesDiffer(ctx); err != nil || (!differ && !s.FilesState.FilesUnproven) {
		return false, err
	}

	// Unlike an update, an install enables the service. Some managers cannot restart it until then.
	if disabled, _ := s.DisabledStatus(ctx); disabled {
		if err := s.Manager.Enable(ctx, s.Host, s.Spec); err != nil && !errors.Is(err, sdk.ErrUnsupported) {
			return false, err
		}
	}

	outcome, err := inst.ApplyServiceFiles(ctx, ServiceRequest{VersionID: a.TargetVersion}, "")
	if err != nil {
		return false, err
	}

	inst.CloseManagerPlugin() // and read again what the step has recorded
	return outcome.Applied, inst.ChooseAndLaunchManager(ctx, "")
}

// startTrial makes the running agent try the new version. If work has just started on the machine, the former
// version keeps running.
func (a *Activation) startTrial(ctx context.Context, s *osservice.Service, renamed bool) error {
	inst := a.Inst
	// ChooseUniqueName stops the agent when it renames the service. Restart the agent, because only a running
	// agent can give the new version its trial run.
	if renamed {
		if err := s.Manager.Start(ctx, s.Host, s.Spec); err != nil {
			return err
		}
		if _, err := inst.AwaitCheckIn(ctx, time.Time{}); err != nil {
			return err
		}
	}

	// Exclude the new version from automatic updates, in case it fails. The exclusion is removed once that
	// version completes a check-in.
	inst.SetSkippedVersion(ctx, a.TargetVersion)
	err := inst.StartTrial(ctx, a.TargetVersion, inst.RequireIdle)
	if a.change().withdrawIfDeferred(ctx, err) {
		a.keepCurrentVersion(err)
		return nil
	}

	return err
}

// needsCredentialReload reports whether a credential file exists but agentd has no working credential loaded. This
// can happen if the file was repaired after agentd read it.
func (inst *Installation) needsCredentialReload(ctx context.Context) bool {
	if !inst.DiskState.HasCredential || inst.HasNewCredential {
		return false
	}
	st, err := inst.AgentStatus(ctx)
	return err == nil && (st.CredentialState == wire.CredentialMissing || st.CredentialState == wire.CredentialBehind)
}

// AwaitCheckInAndCommit waits until the plane has confirmed agentd's machine record, and makes the version current.
func (a *Activation) AwaitCheckInAndCommit(ctx context.Context) (wire.Identity, error) {
	id, err := a.Inst.AwaitCheckIn(ctx, time.Time{})
	if err != nil || a.fallbackVersion == "" {
		return id, err
	}

	// Even without a trial, the check-in can come from the former version, if the guard has returned to it.
	if err := a.Inst.CommitTrial(ctx, a.TargetVersion); err != nil {
		return id, err
	}

	a.change().finish(ctx, a.needsTrial) // only a trial has marked the target as skipped
	return id, nil
}

// Undo returns to the version that the target has replaced, if there is one. A refusal does not indicate that the target is
// broken, and so changes nothing.
func (a *Activation) Undo(ctx context.Context, why error) error {
	if fault.Of(why).ExitStatus == fault.Refused {
		return why
	}
	return a.change().Undo(ctx, why)
}
