package steps

import (
	"context"
	"fmt"
	"path"

	"fleet.example/fleet/core/install/crashguard"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/system/rmtree"
)

// swapFunction defines the shell function swap, which atomically replaces a symlink in the working directory.
const swapFunction = flushFunction + `
swap() { rm -f "$2.fleet-tmp"; ln -s "$1" "$2.fleet-tmp"; mv -fT "$2.fleet-tmp" "$2" 2>/dev/null || mv -fh "$2.fleet-tmp" "$2"; }
`

// SetCurrentVersion atomically points the `current` symlink at the given version. The `previous` symlink gets the old
// target.
func (inst *Installation) SetCurrentVersion(ctx context.Context, id string) error {
	_, err := inst.RemoteShell.RunForOutput(ctx, false, hostshell.Script{Args: []string{inst.Dirs.Data, id}, Body: swapFunction + `
set -e
cd "$1"
[ -x "versions/$2/agentd" ]
if [ -L current ]; then
  old=$(readlink current)
  [ "$old" = "versions/$2" ] && exit 0
  swap "$old" previous
fi
swap "versions/$2" current
flush .`})
	if err != nil {
		return fmt.Errorf("cannot switch to version %.12s on the machine: %w", id, err)
	}

	return nil
}

// isCurrent reports whether the `current` symlink points at the given version now.
func (inst *Installation) isCurrent(ctx context.Context, id string) bool {
	_, err := inst.RemoteShell.RunForOutput(ctx, false,
		hostshell.Script{Args: []string{inst.Dirs.Data, id}, Body: `[ "$(readlink "$1/current")" = "versions/$2" ]`})
	return err == nil
}

// setPreviousVersion points the `previous` symlink at the given version. If id is "", it removes the symlink.
func (inst *Installation) setPreviousVersion(ctx context.Context, id string) error {
	_, err := inst.RemoteShell.RunForOutput(ctx, false, hostshell.Script{Args: []string{inst.Dirs.Data, id}, Body: swapFunction + `
set -e
cd "$1"
if [ -n "$2" ]; then swap "versions/$2" previous; else rm -f previous; fi
flush .`})
	if err != nil {
		return fmt.Errorf("cannot set the previous version on the machine: %w", err)
	}
	return nil
}

// recordCrashRollback makes the agent warn that the machine has left a version which did not keep running (see
// crashguard.LastRollback).
func (inst *Installation) recordCrashRollback(ctx context.Context, left, runs string) {
	args := []string{inst.Dirs.Data, crashguard.FormatRollbackRecord(left, runs), crashguard.RollbackLink}
	if _, err := inst.RemoteShell.RunForOutput(ctx, false, hostshell.Script{Args: args, Body: `cd "$1" && ln -sf "$2" "$3"`}); err != nil {
		inst.deps.Verbosef("cannot record that the version failed: %v", err)
	}
}

// SetSkippedVersion records on the machine that a version must not be installed automatically. The
// record applies to every person who updates the machine. An empty id removes the record.
func (inst *Installation) SetSkippedVersion(ctx context.Context, id string) error {
	file := path.Join(inst.Dirs.Data, agentpath.SkippedVersionFile)
	var err error
	if id == "" {
		err = inst.RemoteShell.Remove(ctx, false, file)
	} else {
		_, err = inst.RemoteShell.WriteFile(ctx, file, []byte(id+"\n"), 0o600, false)
	}
	if err != nil {
		inst.deps.Verbosef("cannot record which version automatic updates must skip: %v", err)
	}
	return err
}

// StartTrial makes agentd restart as another version for a trial run. It fails while sessions run. agentd keeps the
// `current` symlink on the former version until the new one completes a check-in. After a crash, a power failure or a
// lost connection, the machine therefore runs a version that is known to work.
//
// If agentd is too old for trial runs, StartTrial calls requireIdle() and then switches without a trial.
func (inst *Installation) StartTrial(ctx context.Context, id string, requireIdle func(context.Context) error) error {
	err := inst.restartAndWait(ctx, func(ctx context.Context, a Agent) error { return a.RestartAsVersion(ctx, id, false) })
	if !HasCode(err, wire.CodeNotFound) {
		return err
	}
	if err := requireIdle(ctx); err != nil {
		return err
	}
	return inst.switchWithoutTrial(ctx, id)
}

// startTrialBesideSessions is like StartTrial, but sessions do not prevent it.
func (inst *Installation) startTrialBesideSessions(ctx context.Context, id string) error {
	err := inst.restartAndWait(ctx, func(ctx context.Context, a Agent) error { return a.RestartAsVersion(ctx, id, true) })
	// agentd may be too old for trial runs, or too old to start one while sessions are running.
	if HasCode(err, wire.CodeNotFound) || HasCode(err, wire.CodeDeferred) {
		return inst.switchWithoutTrial(ctx, id)
	}
	return err
}

func (inst *Installation) switchWithoutTrial(ctx context.Context, id string) error {
	if err := inst.SetCurrentVersion(ctx, id); err != nil {
		return err
	}
	return inst.restartAndWait(ctx, requestRestart)
}

// CommitTrial makes the new version current after a successful check-in. It first verifies that the new version is still
// running, because after a crash the former version takes over and may have sent that check-in.
func (inst *Installation) CommitTrial(ctx context.Context, id string) error {
	if !inst.MayBeRunningVersion(ctx, id) {
		return errVersionExited(id)
	}
	return inst.SetCurrentVersion(ctx, id)
}

// PruneVersions removes all versions except the current and the previous one. It removes
// nothing while sessions run, because a session host needs its version directory.
func (inst *Installation) PruneVersions(ctx context.Context) {
	if st, err := inst.AgentStatus(ctx); err != nil || st.ActiveSessions > 0 {
		return
	}

	_, err := inst.RemoteShell.RunForOutput(ctx, false, hostshell.Script{Args: []string{inst.Dirs.Data}, Body: rmtree.RemoveTreeShellFunc + `
cd "$1/versions" || exit 1
c=$(readlink ../current) && [ -n "$c" ] || exit 1
p=$(readlink ../previous)
for v in *; do
  [ "versions/$v" = "$c" ] || [ "versions/$v" = "$p" ] || remove_tree "$v" || exit 1
done`})
	if err != nil {
		inst.deps.Verbosef("cannot remove old versions on the machine: %v", err)
	}
}
