package agent

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet.example/fleet/agentd/compat"
	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/crashguard"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// trialPoll is how often a version on trial looks whether it has become current.
const trialPoll = 2 * time.Second

// keepGuard repairs the guard's script, and adds the guard to a service that was started without it. A version on trial
// changes nothing.
func (a *Agent) keepGuard(ctx context.Context) {
	installed := filepath.Base(filepath.Dir(a.programs)) == agentpath.VersionsDir
	if a.record.Manager == "" || !installed {
		return
	}
	for !a.isCurrent() {
		select {
		case <-ctx.Done():
			return
		case <-time.After(trialPoll):
		}
	}
	if err := crashguard.Repair(a.Dirs.Data); err != nil {
		a.Log.Warn("cannot write the guard's script", "error", err)
		return
	}
	needsRoot := a.record.Scope == agentpath.System && os.Geteuid() != 0
	if crashguard.Active(a.Dirs.Data) || needsRoot || !crashguard.RunBy(a.record.Manager) {
		return
	}
	err := compat.AddGuard(ctx, filepath.Join(a.programs, artifact.Plugins), a.Dirs.Data, a.Dirs.Runtime, a.Account.Environ(a.Getenv))
	if err != nil && ctx.Err() == nil {
		a.Log.Warn("cannot add the guard to the service; fleet install adds it", "error", err)
	}
}

// isCurrent reports whether this process runs the version that the link `current` names.
func (a *Agent) isCurrent() bool {
	to, err := os.Readlink(filepath.Join(a.Dirs.Data, agentpath.CurrentLink))
	return err == nil && filepath.Base(to) == filepath.Base(a.programs)
}

// returnBlocker returns a warning if this version runs because the guard or a failed update has left another one.
func (a *Agent) returnBlocker() *wire.Blocker {
	r := crashguard.LastReturn(a.Dirs.Data)
	if r == nil || !a.isCurrent() {
		return nil
	}
	left := r.From
	versions := filepath.Join(a.Dirs.Data, agentpath.VersionsDir)
	installed, _ := os.ReadDir(versions) // without the directory, the warning has the version's hash
	for _, dir := range installed {
		if strings.HasPrefix(dir.Name(), r.From) {
			left = cmp.Or(enroll.VersionIn(filepath.Join(versions, dir.Name())), left)
		}
	}
	b := &wire.Blocker{Code: wire.CodeVersionFailed, Severity: wire.SeverityWarn,
		Detail: "version " + left + " kept crashing, so the machine returned to version " + a.Version,
		Remedy: "look for the cause in the service's log, then run fleet update MACHINE with a version that works"}
	if r.Ended {
		b.Detail = "version " + left + " did not keep running after its update, so the machine returned to version " + a.Version
	}
	if r.Damaged {
		b.Detail = "the program of version " + left + " is damaged, so the machine returned to version " + a.Version
		b.Remedy = "check the machine's disk, then run fleet update MACHINE"
	}
	return b
}
