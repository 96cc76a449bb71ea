package install

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
)

// Rollback returns to the version before the last update. Unlike Update, it does not wait for sessions to end,
// because the current version may be broken and sessions survive the restart (R34). If agentd does not answer,
// Rollback identifies the machine by its credential file, and restarts agentd through the service manager.
func (e *Env) Rollback(ctx context.Context, l operator.Link) (*wire.Install, error) {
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
		if refused(err) || ctx.Err() != nil || r.requireMatchOnDisk(ctx, l.Machine) != nil {
			return doc, err
		}
		r.agentDown = true
	}
	// After an interrupted update, agentd may still be running the new version on trial. The rollback target
	// is then the version marked "current", not "previous".
	if st, err := r.status(ctx, nil); err == nil && st.Artifact != "" && st.Artifact != r.found.current && st.Artifact != r.found.previous {
		doc.Artifact = &wire.InstallArtifact{SHA256: r.found.current}
		if err := r.switchVersion(ctx, r.restartService); err != nil {
			return doc, err
		}
		return doc, r.makeCurrent(ctx, r.found.current)
	}
	var id, version string
	err = r.step(ctx, "verify", func(ctx context.Context) (bool, string, error) {
		b, err := r.conn.RunOK(ctx, ssh.Script{Args: []string{r.dirs.Data}, Body: `
p=$(readlink "$1/previous") || { echo "the machine has no former version" >&2; exit 1; }
[ -x "$1/$p/agentd" ] || { echo "the former version was removed" >&2; exit 1; }
cd "$1/$p" && printf '%s' "${p##*/}"`})
		if err != nil {
			return false, "", fault.New(fault.Refused, "no_former_version", "%w", err)
		}
		id = string(b)
		// The manifest's signature was verified when this version was installed. The directory is named after
		// the manifest's hash, so the machine can check that nothing has changed since.
		res, err := r.conn.Run(ctx, ssh.Script{Args: []string{r.dirs.Data + "/versions/" + id, id}, Body: hashing + `
cd "$1" || exit 1
printf '%s  manifest.json\n' "$2" | check_sums || { echo "the former version was altered" >&2; exit 1; }
n=
sed -n 's/^ *"path": "\(.*\)",*$/p \1/p; s/^ *"sha256": "\(.*\)",*$/h \1/p' manifest.json | while read -r k v; do
  case $k in p) n=$v;; h) [ -n "$n" ] && printf '%s  %s\n' "$v" "$n"; n=;; esac
done > .sums.$$
check_sums < .sums.$$; r=$?; rm -f .sums.$$
[ $r = 0 ] || { echo "the former version was altered" >&2; exit 1; }
cat manifest.json`})
		if err != nil {
			return false, "", err
		}
		if res.Exit != 0 {
			return false, "", fault.New(fault.Refused, "artifact_altered", "%w", res.Err())
		}
		if m, err := artifact.ParseManifest(res.Stdout); err == nil {
			version = m.Version
		}
		r.former = r.found.current
		if r.agentDown { // a trial run needs a running agentd, so switch versions directly
			return false, cmp.Or(version, id), setCurrent(ctx, r.remote, r.dirs.Data, id)
		}
		return false, cmp.Or(version, id), nil
	})
	if err != nil {
		return doc, err
	}
	doc.Artifact = &wire.InstallArtifact{Version: version, SHA256: id}
	// Exclude the current version from automatic updates before switching, because the machine completes the
	// rollback even if this process dies.
	r.setHeld(ctx, r.former)
	err = r.switchVersion(ctx, func(ctx context.Context) error { return r.try(ctx, id, true) })
	if err == nil {
		err = r.makeCurrent(ctx, id)
	}
	if err != nil {
		return doc, r.rollBack(ctx, err)
	}
	return doc, e.Links.UpdateLink(ctx, l.Machine, func(l *operator.Link) { l.Artifact = id })
}

// rollBack returns to the former version after the new one has failed to complete a check.
func (r *run) rollBack(ctx context.Context, why error) error {
	if r.former == "" || ctx.Err() != nil {
		return why
	}
	begin := time.Now().Add(r.facts.ClockOffset).Add(-2 * time.Second)
	err := r.step(ctx, "rollback", func(ctx context.Context) (bool, string, error) {
		// Record the failed version first, so that no automatic update installs it again.
		r.setHeld(ctx, r.doc.Artifact.SHA256)
		if err := setCurrent(ctx, r.remote, r.dirs.Data, r.former); err != nil {
			return false, "", err
		}
		// setCurrent may have pointed the "previous" symlink at the failed version. Restore its old target, so that a
		// later rollback does not return to the failed version.
		if former := r.found.previous; former != r.former {
			if err := setPrevious(ctx, r.remote, r.dirs.Data, former); err != nil {
				return false, "", err
			}
		}
		if st, err := r.status(ctx, nil); err != nil || st.Artifact != r.former { // restart unless agentd is already back on the former version
			if err := r.restartService(ctx); err != nil {
				return false, "", err
			}
		}
		if _, err := r.awaitCheck(ctx, begin); fault.Of(err) != nil && fault.Of(err).Code == "no_check" {
			// The former version cannot complete a check either, so the new version may not be at fault. Allow
			// automatic updates to try the new version again.
			r.setHeld(ctx, r.found.held)
		}
		return false, r.former, nil
	})
	if err != nil {
		return fmt.Errorf("%w; the rollback to the former version failed: %w", why, err)
	}
	return fault.New(fault.Failure, "rolled_back", "the machine runs the former version again, because the new version failed: %w", why)
}
