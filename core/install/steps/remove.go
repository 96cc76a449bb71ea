package steps

import (
	"context"
	"fmt"
	"path"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/lock"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/plugins/sdk"
)

// LockForRemoval is like LockAndLoad, but it also accepts a full disk, and finds a service without a record.
func (inst *Installation) LockForRemoval(ctx context.Context) error {
	// On a full disk, continue without the lock: nobody can take it, and an uninstall frees space.
	err := inst.waitForLock(ctx)
	if err != nil && !HasCode(err, wire.CodeDiskFull) {
		return err
	}

	if err := inst.LoadRecordAndState(ctx); err != nil {
		return err
	}
	if inst.ServiceRecord != nil {
		return nil
	}

	record, err := inst.InferRecordFromFiles(ctx)
	inst.SetServiceRecord(record)
	return err
}

// checkFallbackScript is the start of a script. $1 is the data directory, and $3 is the directory from
// agentpath.Dirs.FallbackWriteDir. Another account may have created that directory, so the script sets $3 to "" unless both
// directories have the same owner.
const checkFallbackScript = `
owner() { ls -ldn -- "$1" 2>/dev/null | { read -r _ _ uid _; echo "$uid"; }; }
[ -n "$3" ] && [ "$(owner "$3")" = "$(owner "$1/.")" ] || set -- "$1" "$2" ''`

// countWorkScript prints two numbers for the installation in $1: its workspaces and its running sessions, excluding
// the session with the ID $2. It reads the disk, because agentd may be down. A session is running if it has no
// exit record and its session host is alive. Because PIDs are reused, the script also checks the process name.
// The exit record is written shortly after the client sees the session end, so the script waits up to five
// seconds for that record. An unreadable directory is an error. A session with an unreadable lock file is
// assumed to be running. The session that holds a relay is no work, unlike the sessions that were started over it.
// The following lines name the user's entries in the directory of workspaces.
const countWorkScript = checkFallbackScript + `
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
    if grep -qsF "\"meeting\":{\"session\":\"${d##*/}\"" "$d/record"; then continue; fi
    if p=$(cat "$d/lock" 2>/dev/null) && { [ -z "$p" ] || ! lives "$p"; }; then continue; fi
    s=$((s + 1))
  done
  [ "$s" != 0 ] && [ "$w" = 0 ] && [ "$try" != 5 ] || break
  sleep 1
done
echo "$w $s"
ls -A "$1/workspaces" 2>/dev/null | grep -vxe '\.records' -e 'lost+found' -e '\..*\.clone-[0-9]*' || true`

// RequireNoWork returns an error if an uninstall would delete somebody's work. `machine` is for the hint.
// The session with the ID ownSession does not count.
func (inst *Installation) RequireNoWork(ctx context.Context, machine, ownSession string) error {
	b, err := inst.RemoteShell.RunForOutput(ctx, false,
		hostshell.Script{Args: []string{inst.Dirs.Data, ownSession, inst.Dirs.FallbackWriteDir(inst.Facts.GOOS)}, Body: countWorkScript})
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
		work = append(work, describeRunningSessions(sessions))
		hints = append(hints, fmt.Sprintf("fleet sessions %s lists the sessions, and fleet kill stops one", machine))
	}

	if work == nil {
		return nil
	}

	message := strings.Join(work, ", and ")
	if _, entries, _ := strings.Cut(strings.TrimSpace(string(b)), "\n"); entries != "" {
		message += fmt.Sprintf("; --accept-lost-work would delete everything in %s: %s",
			path.Join(inst.Dirs.Data, "workspaces"), strings.ReplaceAll(entries, "\n", ", "))
	}

	return fault.New(fault.Refused, "work_left", "%s", message).
		WithHint("%s; to uninstall anyway, use --accept-lost-work", strings.Join(hints, "; "))
}

// UnregisterService stops the agent and removes its service.
func (inst *Installation) UnregisterService(ctx context.Context) (bool, string, error) {
	if inst.ServiceRecord == nil {
		return true, "no service is registered", nil
	}
	if err := inst.undoUnfinishedServiceChange(ctx); err != nil {
		inst.deps.warn("%v", err)
	}
	if err := inst.ensureManagerPlugin(ctx); err != nil {
		return false, "", err
	}

	s := inst.AgentService()
	if err := s.ChooseUniqueName(ctx, inst.RemoteShell, inst.ServiceRecord); err != nil {
		return false, "", err
	}

	rendered, err := s.Render(ctx)
	if err != nil {
		return false, "", err
	}

	if err := s.Manager.Disable(ctx, s.Host, s.Spec); err != nil {
		return false, "", err
	}
	if err := osservice.RemoveReviveLine(ctx, inst.RemoteShell, inst.ServiceRecord); err != nil {
		return false, "", err
	}
	if err := inst.removeLimitsDropIn(ctx); err != nil {
		return false, "", err
	}
	if err := inst.removeSavedServiceConfigs(ctx); err != nil {
		return false, "", err
	}

	for _, f := range rendered.Files {
		if err := inst.RemoteShell.Remove(ctx, f.Owner == "root", f.Path); err != nil {
			return false, "", err
		}
	}

	if err := s.Manager.Reload(ctx, s.Host, s.Spec); err != nil {
		return false, "", err
	}

	return false, rendered.Unit, osservice.SyncFileSystems(ctx, inst.RemoteShell)
}

// rehearseRemoval returns an error if a vendor's plugin crashes when it removes a service that does not exist. An order reports
// its result before the real removal, whose failure would come too late.
func (inst *Installation) rehearseRemoval(ctx context.Context) error {
	current, err := inst.ReadCurrentVersion(ctx)
	if err != nil || inst.ManagerPlugin == nil || !current.HasPlugin("service-"+inst.ManagerName()) {
		return nil
	}

	s := inst.AgentService()
	s.Spec.Name = strings.Replace(s.Spec.Name, "agent", "absent", 1)
	s.Spec.Latch = path.Join(s.Spec.DataDir, agentpath.ServiceDir, agentpath.StopLatchFile)
	st, err := s.Manager.Status(ctx, s.Host, s.Spec)
	if err == nil && st.State == sdk.StateAbsent { // otherwise the plugin may ignore the name, and stop the agent
		err = s.Manager.Disable(ctx, s.Host, s.Spec)
	}
	if !pluginCrashed(err) {
		return nil
	}

	return fault.New(fault.Failure, fault.CodeOf(err), "cannot remove the agent's service: %w", err).
		WithHint("update the machine to a version of the plugin that works, or roll it back, and then uninstall again")
}

// UnregisterOrSelfUninstall is like UnregisterService. If the workstation does not have the plugin, it lets the machine
// uninstall itself with its own copy, unless root would have to act on what the account can write.
func (inst *Installation) UnregisterOrSelfUninstall(ctx context.Context, acceptLostWork bool) (bool, string, error) {
	skipped, detail, err := inst.UnregisterService(ctx)
	if !HasCode(err, plugin.CodeMissing) {
		return skipped, detail, err
	}
	if inst.isNonRootSystemScope() || inst.DiskState.CurrentVersion == "" {
		return false, "", fault.Of(err).WithHint("get the plugin from its vendor, and run: fleet plugin install fleet-service-%s", inst.ServiceRecord.Manager)
	}

	// agentd takes the lock itself.
	const body = `rm -f "$1/` + lock.File + `" && exec "$1/current/agentd" uninstall --data "$1" "$2"`
	args := []string{inst.Dirs.Data, fmt.Sprintf("--accept-lost-work=%t", acceptLostWork)}
	res, err := inst.RemoteShell.RunScript(ctx, hostshell.Script{Body: body, Args: args, Timeout: StepTimeout})
	if err == nil && res.ExitCode != 0 {
		err = AgentdError(res)
	}

	return false, inst.ServiceRecord.Unit + ", with the machine's plugin", err
}

// RemoveFiles removes the files of the installation. Sessions that still run keep their
// open files but lose their directory.
func (inst *Installation) RemoveFiles(ctx context.Context) (bool, string, error) {
	fallback := inst.Dirs.FallbackWriteDir(inst.Facts.GOOS)
	if fallback == inst.Dirs.Runtime {
		fallback = ""
	}

	// A custom runtime directory may contain unrelated files, so it must not be removed.
	if path.Base(path.Dir(inst.Dirs.Runtime)) != "fleet-agent" && !strings.HasPrefix(path.Base(inst.Dirs.Runtime), "fleet-agent-") {
		inst.Dirs.Runtime = inst.Dirs.Data
	}

	s := hostshell.Script{Args: []string{inst.Dirs.Data, inst.Dirs.Runtime, fallback},
		Body: checkFallbackScript + flushFunction + rmtree.RemoveTreeShellFunc + `
case $1 in */fleet-agent/?*) ;; *) echo "refusing to remove $1" >&2; exit 1;; esac
# The data directory may be a mount point itself. Its contents are the agent's all the same.
[ -L "$1" ] || remove_tree "$1"/* "$1"/.[!.]* 2>/dev/null
# NFS keeps the program of a running bridge, which exits a few seconds after the link "current" has gone.
for i in 1 2 3 4 5 6 7 8 9 10; do
  [ -n "$(find "$1/versions" -name '.nfs*' 2>/dev/null)" ] || break
  sleep 1
done
remove_tree "$1" "$2" "$3" || exit 1
p=$(dirname "$1")
! rmdir -- "$p" 2>/dev/null || p=$(dirname "$p")
[ ! -d "$p" ] || flush "$p"`}

	if _, err := inst.RemoteShell.RunForOutput(ctx, inst.Scope == agentpath.ScopeSystem, s); err != nil {
		return false, "", fmt.Errorf("cannot remove %s on the machine: %w", inst.Dirs.Data, err)
	}

	return false, inst.Dirs.Data, nil
}

// removeUnlessCustomDir is like RemoveFiles, but keeps a directory that a person chose with --data or
// --runtime. Such a directory can contain other files.
func (inst *Installation) removeUnlessCustomDir(ctx context.Context) (bool, string, error) {
	if path.Base(path.Dir(inst.Dirs.Data)) != "fleet-agent" {
		return true, inst.Dirs.Data + " was not removed, because it is a custom directory that may contain other files; remove it yourself", nil
	}
	return inst.RemoveFiles(ctx)
}
