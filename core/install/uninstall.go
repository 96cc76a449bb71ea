package install

import (
	"context"
	"fmt"
	"path"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
)

// Uninstall stops agentd, removes the service, deletes the machine record, removes the
// files and removes the link. After an interruption, it can be run again. It refuses if
// the machine has workspaces or running sessions, unless AcceptLostWork is set.
func (e *Env) Uninstall(ctx context.Context, l operator.Link) (*wire.Install, error) {
	doc, flags, err := newDoc(l)
	if err != nil {
		return doc, err
	}
	r := &run{Env: e, o: Options{Host: l.Host, SSH: flags, Manager: "auto"}, doc: doc, link: l, removes: true}
	missing := r.existing(ctx)
	if f := fault.Of(missing); f != nil && f.Code != "not_installed" && f.Code != "row_mismatch" {
		return doc, missing
	}
	defer r.close()
	if err := r.mayDelete(ctx, missing); err != nil {
		return doc, err
	}
	if missing == nil { // the machine's installation was found on this host
		if !e.AcceptLostWork {
			if err := r.step(ctx, "work", func(ctx context.Context) (bool, string, error) { return false, "", r.requireNoWork(ctx, l.Machine) }); err != nil {
				return doc, err
			}
		}
		if err := r.step(ctx, "service", func(ctx context.Context) (bool, string, error) { return r.unregister(ctx) }); err != nil {
			return doc, err
		}
	}
	err = r.step(ctx, "delete", func(ctx context.Context) (bool, string, error) {
		_, err := e.Plane.Delete(ctx, l.Machine)
		if unknownAtPlane(err) {
			return true, "already deleted", nil
		}
		return false, l.Machine, err
	})
	if err != nil {
		if missing == nil {
			err = addHint(err, "the service is already removed; to restore it, run: "+r.installCommand())
		}
		return doc, err
	}
	err = r.step(ctx, "files", func(ctx context.Context) (bool, string, error) {
		if missing != nil {
			return true, "only the machine record was deleted, because " + missing.Error(), nil
		}
		return r.removeFiles(ctx)
	})
	if err != nil {
		return doc, err
	}
	_, err = e.Links.RemoveLink(ctx, l.Machine)
	return doc, err
}

// mayDelete returns an error if the uninstall cannot or should not delete the machine record. It runs before
// anything is removed. `missing` says why the machine's installation was not found, and is nil if it was
// found.
func (r *run) mayDelete(ctx context.Context, missing error) error {
	row, err := r.Plane.Machine(ctx, r.link.Machine)
	switch {
	case unknownAtPlane(err):
		return nil
	case err != nil:
		return err
	case r.orphan && Running(row):
		return fault.New(fault.Refused, "agent_elsewhere", "nothing was removed: the agent's files at %s are gone, but the plane has recently heard from %s", r.config, row.Name).
			WithHint("to remove only the service, run: %s\nto delete the record, run: fleet delete %s",
				command.Quote(r.link.UninstallAtHost()...), row.ID)
	case missing != nil && Running(row):
		return fault.New(fault.Refused, "agent_elsewhere", "nothing was removed: %v, but the plane has recently heard from %s", missing, row.Name).
			WithHint("to set the right destination, run: fleet host link %s HOST\nto delete only the record, run: fleet delete %s", row.ID, row.ID)
	}
	me, err := r.Whoami(ctx)
	if err == nil && me.Kind == "token" {
		return fault.New(fault.Refused, wire.CodeForbidden, "nothing was removed: an automation token cannot delete a machine")
	}
	if err == nil && me.Role == wire.RoleMember && me.Name != row.Owner {
		return fault.New(fault.Refused, wire.CodeForbidden, "nothing was removed: the machine belongs to another person").
			WithHint("ask %s or an owner of the plane", row.Owner)
	}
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

// requireNoWork returns an error if an uninstall would delete somebody's work.
func (r *run) requireNoWork(ctx context.Context, machine string) error {
	b, err := r.remote.RunOK(ctx, false, ssh.Script{Args: []string{r.dirs.Data, r.ownSession, r.dirs.Fallback(r.facts.GOOS)}, Body: workScript})
	if err != nil {
		return fmt.Errorf("cannot check for workspaces and sessions: %w", err)
	}
	var workspaces, sessions int
	if _, err := fmt.Sscan(string(b), &workspaces, &sessions); err != nil {
		return fmt.Errorf("cannot check for workspaces and sessions: %w", err)
	}
	var has, out []string
	if workspaces > 0 {
		are := "workspaces are"
		if workspaces == 1 {
			are = "workspace is"
		}
		has = append(has, fmt.Sprintf("%d %s on the machine", workspaces, are))
		out = append(out, fmt.Sprintf("fleet workspace ls %s lists the workspaces, and fleet workspace rm removes one", machine))
	}
	if sessions > 0 {
		has = append(has, sessionsRun(sessions))
		out = append(out, fmt.Sprintf("fleet sessions %s lists the sessions, and fleet kill ends one", machine))
	}
	if has == nil {
		return nil
	}
	return fault.New(fault.Refused, "work_left", "%s", strings.Join(has, ", and ")).
		WithHint("%s; --accept-lost-work uninstalls anyway", strings.Join(out, "; "))
}

func (r *run) unregister(ctx context.Context) (bool, string, error) {
	if r.record == nil {
		return true, "no service is registered", nil
	}
	if r.manager == nil {
		var err error
		if r.manager, err = r.chooseManager(ctx); err != nil {
			return false, "", err
		}
	}
	s := r.agentService()
	if err := s.SettleName(ctx, r.remote, r.record); err != nil {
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
	if err := r.removeLimits(ctx); err != nil {
		return false, "", err
	}
	for _, f := range rendered.Files {
		if err := r.remote.Remove(ctx, f.Owner == "root", f.Path); err != nil {
			return false, "", err
		}
	}
	return false, rendered.Unit, s.Manager.Reload(ctx, s.Host, s.Spec)
}

// removeFiles removes the files of the installation. Sessions that still run keep their
// open files but lose their directory.
func (r *run) removeFiles(ctx context.Context) (bool, string, error) {
	fallback := r.dirs.Fallback(r.facts.GOOS)
	if fallback == r.dirs.Runtime {
		fallback = ""
	}
	// A custom runtime directory may contain unrelated files, so it must not be removed.
	if path.Base(path.Dir(r.dirs.Runtime)) != "fleet-agent" && !strings.HasPrefix(path.Base(r.dirs.Runtime), "fleet-agent-") {
		r.dirs.Runtime = r.dirs.Data
	}
	s := ssh.Script{Args: []string{r.dirs.Data, r.dirs.Runtime, fallback}, Body: ownFallback + `
case $1 in */fleet-agent/?*) ;; *) echo "refusing to remove $1" >&2; exit 1;; esac
rm -rf -- "$1" "$2" 2>/dev/null || {
  # Some directories, such as those of Go's module cache, are not writable for their owner.
  find "$1" -type d ! -perm -700 -exec chmod u+rwx {} \; 2>/dev/null
  rm -rf -- "$1" "$2" || exit 1
}
[ -z "$3" ] || rm -rf -- "$3" 2>/dev/null
rmdir -- "$(dirname "$1")" 2>/dev/null
true`}
	if _, err := r.remote.RunOK(ctx, r.scope == place.System, s); err != nil {
		return false, "", fmt.Errorf("cannot remove %s on the machine: %w", r.dirs.Data, err)
	}
	return false, r.dirs.Data, nil
}
