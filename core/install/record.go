package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"fleet.example/fleet/core/install/register"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
)

// The service record describes how the agent was registered with a service manager. The service may still
// exist after the record, or even the whole data directory, is gone. In that case, the installer looks for the
// service's files. This works only for the "systemd" and "plain" plugins.

// readRecord reads the service record. It returns nil if no service is registered.
func (r *run) readRecord(ctx context.Context) (*wire.ServiceRecord, error) {
	rec, err := register.ReadRecord(ctx, r.remote, r.dirs.Data)
	if errors.Is(err, register.ErrDamagedRecord) || err == nil && rec == nil && r.removes {
		return r.recoverRecord(ctx)
	}
	return rec, err
}

// serviceScript prints the service manager and the service file for the installation in $1. $2 is the
// directory of systemd's units.
const serviceScript = place.UnitData + `
for f in "$2"/fleet-agent*.service; do
  [ "$(unit_data "$f")" != "$1" ] || { printf 'systemd %s' "${f##*/}"; exit; }
done
for f in "$1"/service/fleet-agent*.sh; do
  [ ! -e "$f" ] || { printf 'plain %s' "${f##*/}"; exit; }
done`

// recoverRecord reconstructs a partial record from the service files. It returns nil if there are no such
// files.
func (r *run) recoverRecord(ctx context.Context) (*wire.ServiceRecord, error) {
	units := path.Join(r.facts.Home, ".config/systemd/user")
	if r.scope == place.System {
		units = "/etc/systemd/system"
	}
	out, err := r.remote.RunOK(ctx, false, ssh.Script{Args: []string{r.dirs.Data, units}, Body: serviceScript, MaxStdout: 4 << 10})
	manager, unit, found := strings.Cut(string(out), " ")
	if err != nil || !found {
		return nil, err
	}
	return &wire.ServiceRecord{Scope: r.scope, Manager: manager, Unit: unit}, nil
}

// findOrphan looks for a service whose installation is gone, and prepares to uninstall it. No lock is taken,
// because the lock file would be part of the installation.
func (r *run) findOrphan(ctx context.Context, places sites) (found bool, err error) {
	for _, scope := range []string{place.User, place.System} {
		if cmp.Or(r.o.Scope, r.link.Scope, scope) != scope {
			continue
		}
		r.scope, r.dirs = scope, places.dirs[scope]
		r.useHost(r.conn)
		if r.record, err = r.recoverRecord(ctx); err != nil {
			return false, err
		}
		if r.record != nil {
			r.remote.Manager, r.orphan = r.record.Manager, true
			return true, r.askSudo(ctx)
		}
	}
	return false, nil
}

// settleRuntime prefers the runtime directory in the service record to the one computed for this login. The
// computed directory can vary between logins, but the running agent's sockets are in the recorded one.
func (r *run) settleRuntime() {
	switch manager := r.managerName(); {
	case r.scope != place.User:
	case r.record != nil && r.record.DataDir == r.dirs.Data && usableRuntime(r.record.RuntimeDir, r.facts):
		r.dirs.Runtime = r.record.RuntimeDir
	case manager != "" && manager != register.Systemd:
		r.dirs = r.dirs.WithoutLogin(r.facts.UID)
	}
}

// usableRuntime reports whether the account can still use a recorded runtime directory. The account's user ID
// may have changed since the install.
func usableRuntime(dir string, f *ssh.Facts) bool {
	if rest, ok := strings.CutPrefix(dir, "/run/user/"); ok {
		return f.RunUser && strings.HasPrefix(rest, fmt.Sprintf("%d/", f.UID))
	}
	if rest, ok := strings.CutPrefix(dir, place.SharedRuntime); ok {
		return strings.HasPrefix(rest, fmt.Sprintf("%d-", f.UID))
	}
	return path.IsAbs(dir)
}
