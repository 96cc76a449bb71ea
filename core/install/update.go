package install

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/register"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
)

// Update installs the workstation's agent artifact on a machine. The old version is kept for Rollback, and is
// restored automatically if the new version fails to complete a check.
func (e *Env) Update(ctx context.Context, l operator.Link) (*wire.Install, error) {
	doc, flags, err := newDoc(l)
	if err != nil {
		return doc, err
	}
	r, err := e.existing(ctx, l, flags, doc)
	if err != nil {
		return doc, err
	}
	defer r.close()
	if err := r.requireMatch(ctx, l.Machine); err != nil {
		return doc, err
	}
	if r.art, err = r.Artifact(r.facts.GOOS, r.facts.GOARCH); err != nil {
		return doc, err
	}
	return doc, r.update(ctx)
}

// update installs the artifact r.art on the machine.
func (r *run) update(ctx context.Context) error {
	if r.found.current == r.art.ID {
		ok, err := intact(ctx, r.remote, r.dirs.Data, r.art)
		if err == nil && ok && !r.agentDown && r.runsVersion(ctx, r.art.ID) {
			r.doc.Artifact = &wire.InstallArtifact{Version: r.art.Manifest.Version, SHA256: r.art.ID}
			return r.step(ctx, "verify", func(context.Context) (bool, string, error) { return true, "already runs this version", nil })
		}
		// An interrupted update has already pointed the "current" symlink at the new version, so the rollback
		// target is "previous".
		r.former = r.found.previous
	}
	if err := r.idle(ctx); err != nil {
		return err
	}
	if err := r.step(ctx, "upload", r.upload); err != nil {
		return err
	}
	// Check again, because sessions can start during the upload.
	if err := r.requireIdle(ctx); err != nil {
		return err
	}
	// Exclude the new version from automatic updates until it has completed a check. If this process dies before
	// then, automatic updates will not retry the version.
	if err := r.setHeld(ctx, r.art.ID); err != nil && r.automatic {
		return err
	}
	err := r.step(ctx, "verify", func(ctx context.Context) (bool, string, error) {
		if !r.doc.Artifact.Sent {
			return true, "already verified, signed by " + r.art.SignedBy, nil
		}
		return false, "signed by " + r.art.SignedBy, r.unpack(ctx)
	})
	if err != nil {
		r.setHeld(ctx, r.found.held)
		return err
	}
	if r.found.current != r.art.ID {
		r.former = r.found.current
	}
	if r.agentDown { // a trial needs a running agentd, so the version becomes current at once
		if err := setCurrent(ctx, r.remote, r.dirs.Data, r.art.ID); err != nil {
			return err
		}
	}
	err = r.switchVersion(ctx, func(ctx context.Context) error { return r.try(ctx, r.art.ID, false) })
	if f := fault.Of(err); f != nil && f.Code == wire.CodeDeferred { // a session has just started
		r.setHeld(ctx, r.found.held)
		return err
	}
	if err == nil {
		err = r.makeCurrent(ctx, r.art.ID)
	}
	if err != nil {
		return r.rollBack(ctx, err)
	}
	r.setHeld(ctx, "")
	r.prune(ctx)
	if r.Links == nil { // a machine that updates itself has no link
		return nil
	}
	return r.Links.UpdateLink(ctx, r.link.Machine, func(l *operator.Link) { l.Artifact = r.art.ID })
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
	doc := &wire.Install{Schema: wire.SchemaInstall, Host: l.Host, Steps: []wire.Step{},
		Artifact: &wire.InstallArtifact{Version: art.Manifest.Version, SHA256: art.ID}}
	if !artifact.Newer(art.Manifest.Version, runs) {
		return doc, ErrNothing
	}
	r := &run{Env: e, o: Options{Host: l.Host, Manager: "auto"}, doc: doc, link: l, conn: conn, borrowed: true, art: art, automatic: true}
	if err := r.existing(ctx); err != nil {
		return doc, err
	}
	defer r.close()
	if err := r.requireMatch(ctx, l.Machine); err != nil {
		return doc, err
	}
	// Ask the agent for its version again, because another person may have updated the machine.
	st, err := r.status(ctx, nil)
	switch {
	case err != nil:
		return doc, err
	// Defer the update while the plane does not answer, because only a successful check can show that the new version
	// works.
	case !r.planeAnswers:
		return doc, fault.New(fault.NotYet, wire.CodeDeferred, "the update is deferred because the plane does not answer the machine's checks")
	case !artifact.Newer(art.Manifest.Version, st.Version):
		return doc, ErrNothing
	case r.found.held == unreadable:
		return doc, fault.New(fault.Refused, "held", "cannot read a version from %s, the file that says which version automatic updates must skip",
			path.Join(r.dirs.Data, place.HeldFile)).WithHint("fleet update %s installs version %s anyway", l.Machine, art.Manifest.Version)
	case r.found.held == art.ID:
		return doc, fault.New(fault.Refused, "held", "version %s failed or was rolled back on this machine", art.Manifest.Version).
			WithHint("fleet update %s installs it anyway", l.Machine)
	}
	return doc, r.update(ctx)
}

// setHeld records on the machine that a version must not be installed automatically. The
// record applies to every person who updates the machine. An empty id removes the record.
func (r *run) setHeld(ctx context.Context, id string) error {
	file := path.Join(r.dirs.Data, place.HeldFile)
	var err error
	if id == "" {
		err = r.remote.Remove(ctx, false, file)
	} else {
		_, err = r.remote.WriteFile(ctx, file, []byte(id+"\n"), 0o600, false)
	}
	if err != nil {
		r.Notef("cannot record which version automatic updates must skip: %v", err)
	}
	return err
}

// idle returns an error if the update must be deferred, for example because sessions run (R4).
func (r *run) idle(ctx context.Context) error {
	return r.step(ctx, "idle", func(ctx context.Context) (bool, string, error) { return false, "", r.requireIdle(ctx) })
}

func (r *run) requireIdle(ctx context.Context) error {
	if r.agentDown { // never defer the repair of a dead agent; sessions survive the update (R34)
		return nil
	}
	st, err := r.settledStatus(ctx)
	if err != nil {
		return err
	}
	switch {
	case st.Sessions > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while %s", sessionsRun(st.Sessions)).
			WithHint("fleet sessions %[1]s lists the sessions; to update when they have ended, run: fleet update %[1]s --wait", r.admitted.Machine)
	case st.Workspaces > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while a workspace is being created, prepared or removed").
			WithHint("to update after that, run: fleet update %s --wait", r.admitted.Machine)
	case r.automatic && st.Forwards > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while connections are forwarded through the machine")
	case r.automatic && st.Copies > 0:
		return fault.New(fault.NotYet, wire.CodeDeferred, "deferred while files are being copied, read or written")
	}
	return nil
}

// settleTime limits how long an update waits for session hosts to exit after their commands have ended.
const settleTime = 10 * time.Second

// settledStatus returns agentd's status. agentd counts a session until the session host has saved the exit code,
// which happens shortly after `fleet exec` returns. If the commands of all counted sessions have already ended,
// settledStatus waits for the count to reach 0. Automatic updates do not wait, because they would delay another
// command.
func (r *run) settledStatus(ctx context.Context) (wire.AgentStatus, error) {
	a, err := r.Open(ctx, r.conn, r.dirs)
	if err != nil {
		return wire.AgentStatus{}, err
	}
	defer a.Close()
	for end := time.Now().Add(settleTime); ; {
		st, err := a.Status(ctx)
		if err != nil || st.Sessions == 0 || r.automatic || time.Now().After(end) || !allEnded(ctx, a) {
			return st, err
		}
		select {
		case <-ctx.Done():
			return st, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// allEnded reports whether the commands of all sessions are known to have ended.
func allEnded(ctx context.Context, a Agent) bool {
	list, err := a.Sessions(ctx)
	return err == nil && !slices.ContainsFunc(list.Sessions, func(s wire.Session) bool {
		return s.State != wire.SessionExited && s.State != wire.SessionGone
	})
}

// try makes agentd restart as another version for a trial run. It fails while sessions run, unless
// besideSessions is set. agentd keeps the `current` symlink on the former version until the new one completes
// a check. After a crash, a power failure or a lost connection, the machine therefore runs a version that is
// known to work.
func (r *run) try(ctx context.Context, id string, besideSessions bool) error {
	err := r.restartInto(ctx, func(ctx context.Context, a Agent) error { return a.Update(ctx, id, besideSessions) })
	f := fault.Of(err)
	if f == nil || f.Code != wire.CodeNotFound && !(besideSessions && f.Code == wire.CodeDeferred) {
		return err
	}
	// This agentd is too old for trial runs, or too old to start one while sessions are running. Switch the "current"
	// symlink directly, and then restart agentd.
	if !besideSessions {
		if err := r.requireIdle(ctx); err != nil {
			return err
		}
	}
	if err := setCurrent(ctx, r.remote, r.dirs.Data, id); err != nil {
		return err
	}
	return r.restartInto(ctx, restart)
}

// makeCurrent makes the new version current after a successful check. It first verifies that the new version is still
// running, because after a crash the former version takes over and may have sent that check.
func (r *run) makeCurrent(ctx context.Context, id string) error {
	if !r.runsVersion(ctx, id) {
		return fault.New(fault.Failure, "version_ended", "version %.12s started but did not keep running", id)
	}
	return setCurrent(ctx, r.remote, r.dirs.Data, id)
}

// switchVersion calls become() to restart agentd as another version, and then waits for a successful check.
func (r *run) switchVersion(ctx context.Context, become func(context.Context) error) error {
	begin := time.Now().Add(r.facts.ClockOffset).Add(-2 * time.Second)
	err := r.step(ctx, "restart", func(ctx context.Context) (bool, string, error) {
		if r.agentDown {
			return false, "by the service manager", r.restartService(ctx)
		}
		return false, "", become(ctx)
	})
	if err != nil {
		return err
	}
	return r.step(ctx, "first-check", func(ctx context.Context) (bool, string, error) {
		_, err := r.awaitCheck(ctx, begin)
		return false, "", err
	})
}

// restartService asks the service manager to restart agentd. This works even if agentd is unresponsive.
func (r *run) restartService(ctx context.Context) error {
	if r.manager == nil {
		var err error
		if r.manager, err = r.chooseManager(ctx); err != nil {
			return err
		}
	}
	s := r.agentService()
	if err := s.Restart(ctx); err != nil {
		return err
	}
	return s.AwaitRunning(ctx)
}

// restartTimeout is how long the installer waits for agentd to restart as another version.
const restartTimeout = 15 * time.Second

// restartAgent restarts agentd as the current version. If agentd cannot do that itself,
// the service manager restarts it.
func (r *run) restartAgent(ctx context.Context, s *register.Service) error {
	err := r.restartInto(ctx, restart)
	if err == nil || ctx.Err() != nil {
		return err
	}
	r.Notef("the agent cannot restart itself (%v), so the service manager will restart it", err)
	return s.Restart(ctx)
}

func restart(ctx context.Context, a Agent) error { return a.Restart(ctx, wire.ReasonUpdate) }

// restartInto calls deed() to restart agentd, and waits until the new process answers. It ignores a lost
// connection during deed(), because agentd may restart before its response arrives.
func (r *run) restartInto(ctx context.Context, deed func(context.Context, Agent) error) error {
	ctx, cancel := context.WithTimeout(ctx, restartTimeout)
	defer cancel()
	before, err := r.status(ctx, func(a Agent) error { return deed(ctx, a) })
	if before.StartedAt == nil || err != nil && fault.Of(err).Exit != fault.Unreachable {
		return err
	}
	wait := 20 * time.Millisecond
	for {
		now, err := r.status(ctx, nil)
		if err == nil && now.StartedAt != nil && now.StartedAt.After(before.StartedAt.Time) {
			return nil
		}
		select {
		case <-ctx.Done():
			if err == nil {
				return fmt.Errorf("the agent did not restart within %s: the old process still answers", restartTimeout)
			}
			return fmt.Errorf("the agent did not restart within %s: %v", restartTimeout, err)
		case <-time.After(wait):
			wait = min(2*wait, time.Second)
		}
	}
}
