package steps

import (
	"context"
	"path"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/crashguard"
	"fleet.example/fleet/core/protocol/wire"
)

// updater is one update in progress.
type updater struct {
	progress  *Progress
	inst      *Installation
	art       *artifact.Artifact
	agentDown bool // agentd does not answer, so the new version gets no trial run
	// sameVersion means that the machine is already on the version, so the update only repairs it. A failure then
	// says nothing about the version, and must neither skip it nor return to the previous one.
	sameVersion    bool
	besideSessions bool           // see Setup.BesideSessions
	probeBaseline  *probeBaseline // nil unless the update watches its probes

	// requireIdle returns an error if the update must be deferred (R4).
	requireIdle func(context.Context) error
	// skipVersion excludes a version from automatic updates. An error ends the update.
	skipVersion func(ctx context.Context, id string) error
}

// RequestedUpdate returns an update that a person has asked for.
func RequestedUpdate(p *Progress, inst *Installation, art *artifact.Artifact) *updater {
	holdIfPossible := func(ctx context.Context, id string) error {
		inst.SetSkippedVersion(ctx, id)
		return nil
	}

	op := &updater{progress: p, inst: inst, art: art, requireIdle: inst.RequireIdle, skipVersion: holdIfPossible}
	if p.setup.BesideSessions {
		op.besideSessions = true
		op.requireIdle = inst.requireOnlySessions
	}
	return op
}

// AutomaticUpdate returns an update that nobody has asked for. It must not disturb or delay other commands, and it
// must not be repeated if the version fails.
func AutomaticUpdate(p *Progress, inst *Installation, art *artifact.Artifact) *updater {
	return &updater{progress: p, inst: inst, art: art, requireIdle: inst.requireUnused, skipVersion: inst.SetSkippedVersion}
}

// RepairingUpdate returns a requested update of an agent that does not answer. It is never deferred, because
// sessions survive the update (R34).
func RepairingUpdate(p *Progress, inst *Installation, art *artifact.Artifact) *updater {
	op := RequestedUpdate(p, inst, art)
	op.agentDown = true
	op.requireIdle = func(context.Context) error { return nil }
	return op
}

// Run installs the artifact. `changed` is true only if the machine has switched to it.
func (op *updater) Run(ctx context.Context) (changed bool, err error) {
	op.sameVersion = op.hasVersion(ctx)
	if op.isUpToDate(ctx) {
		// The machine has the version that is wanted, so a return to it needs no more attention.
		if err := op.inst.Remote.Remove(ctx, false, path.Join(op.inst.Dirs.Data, crashguard.RollbackLink)); err != nil {
			return false, err
		}

		op.progress.Result.Artifact = describeArtifact(op.art)
		err := op.progress.RunStep(ctx, "verify", func(context.Context) (bool, string, error) { return true, "already runs this version", nil })
		if err != nil {
			return false, err
		}

		change := VersionChange{Progress: op.progress, Inst: op.inst}
		if _, err := change.applyService(ctx, op.art.ID, ""); err != nil {
			return false, err
		}

		if err := op.watchUptime(ctx, true); err != nil {
			return false, change.Undo(ctx, err)
		}

		return false, nil
	}

	if err := op.inst.checkMayChange(ctx, op.agentDown); err != nil {
		return false, err
	}
	if err := op.recordProbeBaseline(ctx); err != nil {
		return false, err
	}
	if err := op.installFiles(ctx); err != nil {
		return false, err
	}

	if err := op.switchVersion(ctx); err != nil {
		return false, err
	}
	if skipped := op.inst.DiskState.SkippedVersion; op.sameVersion && skipped != op.art.ID && skipped != SkippedUnreadable {
		return true, nil // another version may have failed, and it stays skipped
	}

	op.inst.SetSkippedVersion(ctx, "")
	op.inst.PruneVersions(ctx)
	return true, nil
}

// hasVersion reports whether the machine already uses the artifact's version. An interrupted repair leaves a version
// both current and skipped. That version has never checked in, so a failure must still lead back to the previous one.
func (op *updater) hasVersion(ctx context.Context) bool {
	found := op.inst.DiskState
	unproven := op.agentDown && found.SkippedVersion == op.art.ID
	return found.CurrentVersion == op.art.ID && !unproven && op.inst.RunsVersion(ctx, op.art.ID)
}

// isUpToDate reports whether the artifact is current, intact and running.
func (op *updater) isUpToDate(ctx context.Context) bool {
	if !op.sameVersion || op.agentDown {
		return false
	}
	ok, err := IsIntact(ctx, op.inst.Remote, op.inst.Dirs.Data, op.art)
	return err == nil && ok
}

// installFiles runs the steps "idle", "upload" and "verify". Afterwards the version directory is complete.
func (op *updater) installFiles(ctx context.Context) error {
	if err := op.progress.RunRequired(ctx, "idle", op.requireIdle); err != nil {
		return err
	}
	if err := op.progress.RunStep(ctx, "upload", op.upload); err != nil {
		return err
	}

	// Check again, because sessions can start during the upload.
	if err := op.requireIdle(ctx); err != nil {
		return err
	}

	// Exclude the new version from automatic updates until it has completed a check-in. If this process dies before
	// then, automatic updates will not retry the version.
	if !op.sameVersion {
		if err := op.skipVersion(ctx, op.art.ID); err != nil {
			return err
		}
	}

	if err := op.progress.RunStep(ctx, "verify", op.verify); err != nil {
		op.inst.SetSkippedVersion(ctx, op.inst.DiskState.SkippedVersion)
		return err
	}

	return nil
}

func (op *updater) upload(ctx context.Context) (bool, string, error) {
	return op.inst.Upload(ctx, op.art, op.progress.Result)
}

func (op *updater) verify(ctx context.Context) (bool, string, error) {
	if op.art.Signature == nil {
		return true, "already verified", nil
	}
	if !op.progress.Result.Artifact.Sent {
		return true, "already verified, signed by " + op.art.SignedBy, nil
	}
	return false, "signed by " + op.art.SignedBy, op.inst.Unpack(ctx, op.art)
}

// switchVersion restarts agentd as the new version, and returns to the former one if no check-in succeeds, or if
// it does not stay up.
func (op *updater) switchVersion(ctx context.Context) error {
	inst := op.inst
	change := VersionChange{Progress: op.progress, Inst: inst, From: inst.DiskState.CurrentVersion, To: op.art.ID, AgentDown: op.agentDown}
	switch {
	case op.sameVersion:
		change.From = ""
	case change.From == change.To: // an interrupted update has already pointed "current" at the new version
		change.From = inst.DiskState.previousVersion
	}

	if op.agentDown { // a trial needs a running agentd, so the version becomes current at once
		if err := inst.SetCurrent(ctx, change.To); err != nil {
			return err
		}
	}

	err := change.restart(ctx, op.startTrial)
	if HasCode(err, wire.CodeDeferred) { // a session has just started
		inst.SetSkippedVersion(ctx, inst.DiskState.SkippedVersion)
		return err
	}

	change.checkedIn = err == nil || op.passedTrial(ctx)
	if err := change.commitOrUndo(ctx, err); err != nil {
		return err
	}

	if _, err := change.applyService(ctx, change.To, ""); err != nil {
		change.checkedIn = false // the program works, so the machine has nothing to warn about
		return change.Undo(ctx, err)
	}

	if err := op.watchUptime(ctx, false); err != nil {
		return change.Undo(ctx, err)
	}

	return nil
}

// startTrial restarts agentd as the new version, unless work has started that defers the update.
func (op *updater) startTrial(ctx context.Context) error {
	if !op.besideSessions {
		return op.inst.StartTrial(ctx, op.art.ID, op.requireIdle)
	}

	if err := op.requireIdle(ctx); err != nil {
		return err
	}
	return op.inst.startTrialBesideSessions(ctx, op.art.ID)
}

// passedTrial reports whether the machine has made the new version current by itself. It does so after that version's
// first check-in, which this process misses if the version hangs right afterwards.
func (op *updater) passedTrial(ctx context.Context) bool {
	return !op.agentDown && op.inst.DiskState.CurrentVersion != op.art.ID && op.inst.isCurrent(ctx, op.art.ID)
}
