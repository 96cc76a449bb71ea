package install

import (
	"context"
	"errors"
	"path"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/guard"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/place"
	"fleet.example/fleet/core/workstation/operator"
)

// Update installs the workstation's agent artifact on a machine. The old version is kept for Rollback, and is
// restored automatically if the new version fails to complete a check.
func (e *Env) Update(ctx context.Context, l operator.Link) (*wire.Install, error) {
	m := e.newLinked(l)
	doc := m.progress.doc
	disconnect, err := m.connect(ctx, openToChange)
	if err != nil {
		return doc, err
	}
	defer disconnect()
	if _, err := m.match(ctx); err != nil {
		return doc, err
	}
	art, err := e.Artifact(m.inst.facts.GOOS, m.inst.facts.GOARCH)
	if err != nil {
		return doc, err
	}
	changed, err := requestedUpdate(m.progress, m.inst, art).run(ctx)
	if changed {
		err = m.recordVersion(ctx, art.ID)
	}
	if err != nil {
		return doc, err
	}
	return doc, m.inst.guardAfterUpdate(ctx)
}

// ErrNothing means that there is no newer version for the machine.
var ErrNothing = errors.New("there is no newer version for the machine")

// UpdateOver performs an automatic update over an existing connection, which it leaves open (R4). It installs
// only a newer version, and never one that failed or was rolled back. Unlike a manual update, an automatic
// update is also deferred while forwards or copies are active.
func (e *Env) UpdateOver(ctx context.Context, conn *ssh.Conn, l operator.Link, runs string) (*wire.Install, error) {
	facts, err := conn.Facts(ctx)
	if err != nil {
		return nil, err
	}
	art, err := e.Artifact(facts.GOOS, facts.GOARCH)
	if err != nil {
		if fault.Of(err).Code == "no_artifact" { // the newer artifact is for another platform
			err = ErrNothing
		}
		return nil, err
	}
	m := e.newLinked(l)
	doc := m.progress.doc
	doc.Artifact = &wire.InstallArtifact{Version: art.Manifest.Version, SHA256: art.ID}
	if !artifact.Newer(art.Manifest.Version, runs) {
		return doc, ErrNothing
	}
	disconnect, err := m.connectOver(ctx, conn, openToChange)
	if err != nil {
		return doc, err
	}
	defer disconnect()
	id, err := m.match(ctx)
	if err != nil {
		return doc, err
	}
	// Ask the agent for its version again, because another person may have updated the machine.
	st, err := m.inst.status(ctx)
	switch {
	case err != nil:
		return doc, err
	// Defer the update while the plane does not answer, because only a successful check can show that the new version
	// works.
	case !id.Row.Fresh:
		return doc, fault.New(fault.NotYet, wire.CodeDeferred, "the update is deferred because the plane does not answer the machine's checks")
	case !artifact.Newer(art.Manifest.Version, st.Version):
		return doc, ErrNothing
	case m.inst.found.held == unreadable:
		return doc, fault.New(fault.Refused, "held", "cannot read a version from %s, the file that says which version automatic updates must skip",
			path.Join(m.inst.dirs.Data, place.HeldFile)).WithHint("fleet update %s installs version %s anyway", l.Machine, art.Manifest.Version)
	case m.inst.found.held == art.ID:
		return doc, fault.New(fault.Refused, "held", "version %s failed or was rolled back on this machine", art.Manifest.Version).
			WithHint("fleet update %s installs it anyway", l.Machine)
	}
	changed, err := automaticUpdate(m.progress, m.inst, art).run(ctx)
	if !changed {
		return doc, err
	}
	return doc, m.recordVersion(ctx, art.ID)
}

// updater is one update in progress.
type updater struct {
	progress  *progress
	inst      *installation
	art       *artifact.Artifact
	agentDown bool // agentd does not answer, so the new version gets no trial run

	// requireIdle returns an error if the update must be deferred (R4).
	requireIdle func(context.Context) error
	// hold excludes a version from automatic updates. An error ends the update.
	hold func(ctx context.Context, id string) error
}

// requestedUpdate returns an update that a person has asked for.
func requestedUpdate(p *progress, inst *installation, art *artifact.Artifact) *updater {
	holdIfPossible := func(ctx context.Context, id string) error {
		inst.setHeld(ctx, id)
		return nil
	}
	return &updater{progress: p, inst: inst, art: art, requireIdle: inst.requireIdle, hold: holdIfPossible}
}

// automaticUpdate returns an update that nobody has asked for. It must not disturb or delay other commands, and it
// must not be repeated if the version fails.
func automaticUpdate(p *progress, inst *installation, art *artifact.Artifact) *updater {
	return &updater{progress: p, inst: inst, art: art, requireIdle: inst.requireUnused, hold: inst.setHeld}
}

// repairingUpdate returns a requested update of an agent that does not answer. It is never deferred, because
// sessions survive the update (R34).
func repairingUpdate(p *progress, inst *installation, art *artifact.Artifact) *updater {
	op := requestedUpdate(p, inst, art)
	op.agentDown = true
	op.requireIdle = func(context.Context) error { return nil }
	return op
}

// run installs the artifact. `changed` is true only if the machine has switched to it.
func (op *updater) run(ctx context.Context) (changed bool, err error) {
	if op.isDone(ctx) {
		// The machine has the version that is wanted, so a return to it needs no more attention.
		if err := op.inst.remote.Remove(ctx, false, path.Join(op.inst.dirs.Data, guard.ReturnLink)); err != nil {
			return false, err
		}
		op.progress.doc.Artifact = &wire.InstallArtifact{Version: op.art.Manifest.Version, SHA256: op.art.ID}
		err := op.progress.step(ctx, "verify", func(context.Context) (bool, string, error) { return true, "already runs this version", nil })
		if err != nil {
			return false, err
		}
		return false, op.stayUp(ctx, true)
	}
	if err := op.placeVersion(ctx); err != nil {
		return false, err
	}
	if err := op.switchVersion(ctx); err != nil {
		return false, err
	}
	op.inst.setHeld(ctx, "")
	op.inst.prune(ctx)
	return true, nil
}

// isDone reports whether the artifact is current, intact and running.
func (op *updater) isDone(ctx context.Context) bool {
	inst := op.inst
	if inst.found.current != op.art.ID || op.agentDown {
		return false
	}
	ok, err := intact(ctx, inst.remote, inst.dirs.Data, op.art)
	return err == nil && ok && inst.runsVersion(ctx, op.art.ID)
}

// placeVersion runs the steps "idle", "upload" and "verify". Afterwards the version directory is complete.
func (op *updater) placeVersion(ctx context.Context) error {
	if err := op.progress.require(ctx, "idle", op.requireIdle); err != nil {
		return err
	}
	if err := op.progress.step(ctx, "upload", op.upload); err != nil {
		return err
	}
	// Check again, because sessions can start during the upload.
	if err := op.requireIdle(ctx); err != nil {
		return err
	}
	// Exclude the new version from automatic updates until it has completed a check. If this process dies before
	// then, automatic updates will not retry the version.
	if err := op.hold(ctx, op.art.ID); err != nil {
		return err
	}
	if err := op.progress.step(ctx, "verify", op.verify); err != nil {
		op.inst.setHeld(ctx, op.inst.found.held)
		return err
	}
	return nil
}

func (op *updater) upload(ctx context.Context) (bool, string, error) {
	return op.inst.upload(ctx, op.art, op.progress.doc)
}

func (op *updater) verify(ctx context.Context) (bool, string, error) {
	if !op.progress.doc.Artifact.Sent {
		return true, "already verified, signed by " + op.art.SignedBy, nil
	}
	return false, "signed by " + op.art.SignedBy, op.inst.unpack(ctx, op.art)
}

// switchVersion restarts agentd as the new version, and returns to the former one if no check succeeds, or if
// it does not stay up.
func (op *updater) switchVersion(ctx context.Context) error {
	inst := op.inst
	change := versionChange{progress: op.progress, inst: inst, from: inst.found.current, to: op.art.ID, agentDown: op.agentDown}
	if change.from == change.to { // an interrupted update has already pointed "current" at the new version
		change.from = inst.found.previous
	}
	if op.agentDown { // a trial needs a running agentd, so the version becomes current at once
		if err := inst.setCurrent(ctx, change.to); err != nil {
			return err
		}
	}
	err := change.restart(ctx, func(ctx context.Context) error { return inst.try(ctx, change.to, op.requireIdle) })
	if hasCode(err, wire.CodeDeferred) { // a session has just started
		inst.setHeld(ctx, inst.found.held)
		return err
	}
	if err := change.finish(ctx, err); err != nil {
		return err
	}
	if err := op.stayUp(ctx, false); err != nil {
		return change.undo(ctx, err)
	}
	return nil
}
