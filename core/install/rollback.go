package install

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/workstation/operator"
)

// Rollback returns to the version before the last update. Unlike Update, it does not wait for sessions to end,
// because the current version may be broken and sessions survive the restart (R34). If agentd does not answer,
// Rollback identifies the machine by its credential file, and restarts agentd through the service manager.
func (e *Env) Rollback(ctx context.Context, l operator.Link) (*wire.Install, error) {
	m := e.newLinked(l)
	doc := m.progress.doc
	disconnect, err := m.connect(ctx, openToChange)
	if err != nil {
		return doc, err
	}
	defer disconnect()
	change := versionChange{progress: m.progress, inst: m.inst}
	if _, err := m.match(ctx); err != nil {
		if refused(err) || ctx.Err() != nil {
			return doc, err
		}
		if m.matchOnDisk(ctx) != nil {
			return doc, err
		}
		change.agentDown = true
	}
	if m.inst.isOnTrial(ctx) {
		return doc, endTrial(ctx, change)
	}
	id, err := returnToPrevious(ctx, change)
	if err != nil {
		return doc, err
	}
	return doc, m.recordVersion(ctx, id)
}

// isOnTrial reports whether agentd still runs a new version on trial, as it can after an interrupted update.
func (inst *installation) isOnTrial(ctx context.Context) bool {
	st, err := inst.status(ctx)
	return err == nil && st.Artifact != "" && st.Artifact != inst.found.current && st.Artifact != inst.found.previous
}

// endTrial returns from a version on trial. The target is the version marked "current", not "previous".
func endTrial(ctx context.Context, change versionChange) error {
	inst := change.inst
	change.progress.doc.Artifact = &wire.InstallArtifact{SHA256: inst.found.current}
	if err := change.restart(ctx, inst.restartService); err != nil {
		return err
	}
	return inst.makeCurrent(ctx, inst.found.current)
}

// returnToPrevious verifies the version marked "previous" and switches to it. It returns the version's content hash.
func returnToPrevious(ctx context.Context, change versionChange) (id string, err error) {
	inst := change.inst
	var previous wire.InstallArtifact
	err = change.progress.step(ctx, "verify", func(ctx context.Context) (_ bool, _ string, err error) {
		if previous, err = inst.verifyPrevious(ctx); err != nil {
			return false, "", err
		}
		if change.agentDown { // a trial run needs a running agentd, so switch versions directly
			err = inst.setCurrent(ctx, previous.SHA256)
		}
		return false, cmp.Or(previous.Version, previous.SHA256), err
	})
	if err != nil {
		return "", err
	}
	change.progress.doc.Artifact = &previous
	change.from = inst.found.current
	change.to = previous.SHA256
	// Exclude the current version from automatic updates before switching, because the machine completes the
	// rollback even if this process dies.
	inst.setHeld(ctx, change.from)
	err = change.restart(ctx, func(ctx context.Context) error { return inst.tryBesideSessions(ctx, change.to) })
	return change.to, change.finish(ctx, err)
}

// previousScript prints the content hash of the previous version in the data directory $1.
const previousScript = `
p=$(readlink "$1/previous") || { echo "the machine has no former version" >&2; exit 1; }
[ -x "$1/$p/agentd" ] || { echo "the former version was removed" >&2; exit 1; }
cd "$1/$p" && printf '%s' "${p##*/}"`

// unalteredScript checks the version directory $1 against its content hash $2, and prints the manifest. The
// manifest's signature was verified when this version was installed. The directory is named after the manifest's
// hash, so the machine can check that nothing has changed since.
const unalteredScript = hashing + `
cd "$1" || exit 1
printf '%s  manifest.json\n' "$2" | check_sums || { echo "the former version was altered" >&2; exit 1; }
n=
sed -n 's/^ *"path": "\(.*\)",*$/p \1/p; s/^ *"sha256": "\(.*\)",*$/h \1/p' manifest.json | while read -r k v; do
  case $k in p) n=$v;; h) [ -n "$n" ] && printf '%s  %s\n' "$v" "$n"; n=;; esac
done > .sums.$$
check_sums < .sums.$$; r=$?; rm -f .sums.$$
[ $r = 0 ] || { echo "the former version was altered" >&2; exit 1; }
cat manifest.json`

// verifyPrevious returns the previous version if it exists and is unaltered.
func (inst *installation) verifyPrevious(ctx context.Context) (wire.InstallArtifact, error) {
	b, err := inst.remote.RunOK(ctx, false, ssh.Script{Args: []string{inst.dirs.Data}, Body: previousScript})
	if err != nil {
		return wire.InstallArtifact{}, fault.New(fault.Refused, "no_former_version", "%w", err)
	}
	id := string(b)
	res, err := inst.remote.Script(ctx, ssh.Script{Args: []string{inst.dirs.Data + "/versions/" + id, id}, Body: unalteredScript})
	if err != nil {
		return wire.InstallArtifact{}, err
	}
	if res.Exit != 0 {
		return wire.InstallArtifact{}, fault.New(fault.Refused, "artifact_altered", "%w", res.Err())
	}
	previous := wire.InstallArtifact{SHA256: id}
	if m, err := artifact.ParseManifest(res.Stdout); err == nil {
		previous.Version = m.Version
	}
	return previous, nil
}
