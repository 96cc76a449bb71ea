package install

import (
	"context"
	"fmt"
	"path"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/register"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/place"
	"fleet.example/fleet/core/system/rmtree"
)

// openToRemove finds and locks what there is to remove. If the data directory is gone but its service is left,
// `orphan` is true. A non-empty onlyScope restricts the search.
func openToRemove(ctx context.Context, host *search, onlyScope string) (inst *installation, orphan bool, err error) {
	inst, err = host.existing(ctx, onlyScope)
	if hasCode(err, codeNotInstalled) {
		service, orphanErr := host.orphan(ctx, onlyScope)
		if service != nil || orphanErr != nil {
			return service, service != nil, orphanErr
		}
	}
	if err != nil {
		return nil, false, err
	}
	if err := inst.lockAndReadToRemove(ctx); err != nil {
		return nil, false, err
	}
	inst.settleRuntime()
	return inst, false, inst.claim(ctx)
}

// lockAndReadToRemove is like lockAndRead, but it also accepts a full disk, and finds a service without a record.
func (inst *installation) lockAndReadToRemove(ctx context.Context) error {
	// On a full disk, continue without the lock: nobody can take it, and an uninstall frees space.
	err := inst.waitForLock(ctx)
	if err != nil && !hasCode(err, wire.CodeDiskFull) {
		return err
	}
	if err := inst.read(ctx); err != nil {
		return err
	}
	if inst.record != nil {
		return nil
	}
	record, err := inst.recoverRecord(ctx)
	inst.useRecord(record)
	return err
}

// ownFallback is the start of a script. $1 is the data directory, and $3 is the directory from place.Dirs.Fallback.
// Another account may have created that directory, so the script sets $3 to "" unless both directories have the same
// owner.
const ownFallback = `
owner() { ls -ldn -- "$1" 2>/dev/null | { read -r _ _ uid _; echo "$uid"; }; }
[ -n "$3" ] && [ "$(owner "$3")" = "$(owner "$1/.")" ] || set -- "$1" "$2" ''`

// workScript prints two numbers for the installation in $1: its workspaces and its running sessions, excluding
// the session with the ID $2. It reads the disk, because agentd may be down. A session is running if it has no
// exit record and its session host is alive. Because PIDs are reused, the script also checks the process name.
// The exit record is written shortly after the client sees the session end, so the script waits up to five
// seconds for that record. An unreadable directory is an error. A session with an unreadable lock file is
// assumed to be running.
const workScript = ownFallback + `
lives() {
  grep -qs agentd-shim "/proc/$1/cmdline" || ps -o args= -p "$1" 2>/dev/null | grep -q agentd-shim
}
for d in "$1/workspaces/.records" "$1/sessions"; do
  [ ! -e "$d" ] || ls "$d/" >/dev/null || exit 1
done
w=0
for f in "$1"/workspaces/.records/*.json; do
  [ ! -e "$f" ] || w=$((w + 1))
done
for try in 1 2 3 4 5; do
  s=0
  for d in "$1"/sessions/* "${3:-/dev/null}"/reserve/*; do
    if [ "${d##*/}" = "$2" ] || [ -e "$d/exit" ] || [ ! -e "$d/lock" ]; then continue; fi
    if p=$(cat "$d/lock" 2>/dev/null) && { [ -z "$p" ] || ! lives "$p"; }; then continue; fi
    s=$((s + 1))
  done
  [ "$s" != 0 ] && [ "$w" = 0 ] && [ "$try" != 5 ] || break
  sleep 1
done
echo "$w $s"`

// requireNoWork returns an error if an uninstall would delete somebody's work. `machine` is for the hint.
// The session with the ID ownSession does not count.
func (inst *installation) requireNoWork(ctx context.Context, machine, ownSession string) error {
	b, err := inst.remote.RunOK(ctx, false, ssh.Script{Args: []string{inst.dirs.Data, ownSession, inst.dirs.Fallback(inst.facts.GOOS)}, Body: workScript})
	if err != nil {
		return fmt.Errorf("cannot check for workspaces and sessions: %w", err)
	}
	var workspaces, sessions int
	if _, err := fmt.Sscan(string(b), &workspaces, &sessions); err != nil {
		return fmt.Errorf("cannot check for workspaces and sessions: %w", err)
	}
	var work, hints []string
	if workspaces > 0 {
		are := "workspaces are"
		if workspaces == 1 {
			are = "workspace is"
		}
		work = append(work, fmt.Sprintf("%d %s on the machine", workspaces, are))
		hints = append(hints, fmt.Sprintf("fleet workspace ls %s lists the workspaces, and fleet workspace rm removes one", machine))
	}
	if sessions > 0 {
		work = append(work, sessionsRun(sessions))
		hints = append(hints, fmt.Sprintf("fleet sessions %s lists the sessions, and fleet kill ends one", machine))
	}
	if work == nil {
		return nil
	}
	return fault.New(fault.Refused, "work_left", "%s", strings.Join(work, ", and ")).
		WithHint("%s; --accept-lost-work uninstalls anyway", strings.Join(hints, "; "))
}

// unregister stops the agent and removes its service.
func (inst *installation) unregister(ctx context.Context) (bool, string, error) {
	if inst.record == nil {
		return true, "no service is registered", nil
	}
	if err := inst.startManager(ctx); err != nil {
		return false, "", err
	}
	s := inst.agentService()
	if err := s.SettleName(ctx, inst.remote, inst.record); err != nil {
		return false, "", err
	}
	facts, err := s.Host.Facts(ctx)
	if err != nil {
		return false, "", err
	}
	rendered, err := s.Manager.Render(ctx, facts, s.Spec)
	if err != nil {
		return false, "", err
	}
	if err := s.Manager.Disable(ctx, s.Host, s.Spec); err != nil {
		return false, "", err
	}
	if err := inst.removeLimits(ctx); err != nil {
		return false, "", err
	}
	for _, f := range rendered.Files {
		if err := inst.remote.Remove(ctx, f.Owner == "root", f.Path); err != nil {
			return false, "", err
		}
	}
	if err := s.Manager.Reload(ctx, s.Host, s.Spec); err != nil {
		return false, "", err
	}
	return false, rendered.Unit, register.Flush(ctx, inst.remote)
}

// removeFiles removes the files of the installation. Sessions that still run keep their
// open files but lose their directory.
func (inst *installation) removeFiles(ctx context.Context) (bool, string, error) {
	fallback := inst.dirs.Fallback(inst.facts.GOOS)
	if fallback == inst.dirs.Runtime {
		fallback = ""
	}
	// A custom runtime directory may contain unrelated files, so it must not be removed.
	if path.Base(path.Dir(inst.dirs.Runtime)) != "fleet-agent" && !strings.HasPrefix(path.Base(inst.dirs.Runtime), "fleet-agent-") {
		inst.dirs.Runtime = inst.dirs.Data
	}
	s := ssh.Script{Args: []string{inst.dirs.Data, inst.dirs.Runtime, fallback}, Body: ownFallback + flushing + rmtree.Shell + `
case $1 in */fleet-agent/?*) ;; *) echo "refusing to remove $1" >&2; exit 1;; esac
# The data directory may be a mount point itself. Its contents are the agent's all the same.
[ -L "$1" ] || remove_tree "$1"/* "$1"/.[!.]* 2>/dev/null
remove_tree "$1" "$2" "$3" || exit 1
p=$(dirname "$1")
! rmdir -- "$p" 2>/dev/null || p=$(dirname "$p")
[ ! -d "$p" ] || flush "$p"`}
	if _, err := inst.remote.RunOK(ctx, inst.scope == place.System, s); err != nil {
		return false, "", fmt.Errorf("cannot remove %s on the machine: %w", inst.dirs.Data, err)
	}
	return false, inst.dirs.Data, nil
}

// removeOwnFiles is like removeFiles, but keeps a directory that a person chose with --data or
// --runtime. Such a directory can contain other files.
func (inst *installation) removeOwnFiles(ctx context.Context) (bool, string, error) {
	if path.Base(path.Dir(inst.dirs.Data)) != "fleet-agent" {
		return true, inst.dirs.Data + " was not removed, because it is a custom directory that may contain other files; remove it yourself", nil
	}
	return inst.removeFiles(ctx)
}
