package agent

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/crashguard"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// trialPollInterval is how often a version on trial checks whether it has become current.
const trialPollInterval = 2 * time.Second

// repairGuardAndService repairs the guard's script, and applies this version's service files if nobody has, as after an update by a
// released installer or a return by the guard. A version on trial changes nothing.
func (a *Agent) repairGuardAndService(ctx context.Context, retry bool) {
	installed := filepath.Base(filepath.Dir(a.programDir)) == agentpath.VersionsDir
	if a.serviceRecord.Manager == "" || !installed {
		return
	}

	for !a.isCurrentVersion() {
		select {
		case <-ctx.Done():
			return
		case <-time.After(trialPollInterval):
		}
	}

	if err := crashguard.WriteScriptIfChanged(a.Dirs.Data); err != nil {
		a.Log.Warn("cannot write the guard's script", "error", err)
		return
	}

	if !servicestate.NeedsApply(a.Dirs.Data, filepath.Base(a.programDir), retry) {
		return
	}

	// The step restarts this process, so it must not be its child. It logs its own result.
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", `"$@" &`, "sh", filepath.Join(a.programDir, artifact.Plugins), "service",
		"--data", a.Dirs.Data, "--runtime", a.Dirs.Runtime, "--retry="+strconv.FormatBool(retry), "catch-up")
	cmd.Env = a.Account.SessionEnviron(a.Getenv)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Run(); err != nil && ctx.Err() == nil {
		a.Log.Warn("cannot update the service files; fleet update does that", "error", err)
	}
}

// outdatedServiceWarning returns a warning if the service files are not those of this version.
func (a *Agent) outdatedServiceWarning() *wire.Blocker {
	if state := servicestate.Read(a.Dirs.Data); state.AppliedVersionID == filepath.Base(a.programDir) {
		return state.OutdatedWarning
	}
	return nil
}

// isCurrentVersion reports whether this process runs the version that the link `current` names.
func (a *Agent) isCurrentVersion() bool {
	to, err := os.Readlink(filepath.Join(a.Dirs.Data, agentpath.CurrentLink))
	return err == nil && filepath.Base(to) == filepath.Base(a.programDir)
}

// rollbackWarning returns a warning if this version runs because the guard or a failed update has left another one.
func (a *Agent) rollbackWarning() *wire.Blocker {
	r := crashguard.LastRollback(a.Dirs.Data)
	if r == nil || !a.isCurrentVersion() {
		return nil
	}

	var left artifact.Contents
	versions := filepath.Join(a.Dirs.Data, agentpath.VersionsDir)
	installed, _ := os.ReadDir(versions) // without the directory, the warning has the version's hash
	for _, dir := range installed {
		if strings.HasPrefix(dir.Name(), r.FromIDPrefix) {
			left = artifact.ReadContents(filepath.Join(versions, dir.Name()))
		}
	}

	running := artifact.ReadContents(a.programDir)
	running.AgentVersion = a.Version
	return describeRollback(r, left, running)
}

// describeRollback returns the warning for a rollback. "left" is empty if that version is gone.
func describeRollback(r *crashguard.Rollback, left, running artifact.Contents) *wire.Blocker {
	from, to := cmp.Or(left.AgentVersion, r.FromIDPrefix), running.AgentVersion
	changes := left.DescribePluginChanges(running, "")
	if left.AgentVersion == "" {
		changes = ""
	}

	result := "rolled back to version " + to
	switch {
	case from == to && changes != "":
		result = "rolled back its plugins: " + changes
	case from == to:
		result = "rolled back to the previous build of that version"
	case changes != "":
		result += ", and " + changes
	}

	b := &wire.Blocker{Code: wire.CodeVersionFailed, Severity: wire.SeverityWarn,
		Detail: "version " + from + " kept crashing",
		Remedy: "check the service log for the cause, then run fleet update MACHINE with a working version"}
	switch {
	case r.ProgramDamaged:
		b.Detail = "the executable of version " + from + " is damaged"
		b.Remedy = "check the machine's disk, then run fleet update MACHINE"
	case r.ExitedInUpdate:
		b.Detail = "version " + from + " did not keep running after the update"
	}

	b.Detail += ", so the machine " + result
	return b
}
