package install

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"fleet.example/fleet/core/install/register"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/place"
)

// The service record describes how the agent was registered with a service manager. The service may still
// exist after the record, or even the whole data directory, is gone. In that case, the installer looks for the
// service's files. This works only for the "systemd" and "plain" plugins.

// readRecord reads the service record. It returns nil if no service is registered.
func (inst *installation) readRecord(ctx context.Context) (*wire.ServiceRecord, error) {
	rec, err := register.ReadRecord(ctx, inst.remote, inst.dirs.Data)
	if errors.Is(err, register.ErrDamagedRecord) {
		return inst.recoverRecord(ctx)
	}
	return rec, err
}

// useRecord sets the service record, which may be nil.
func (inst *installation) useRecord(record *wire.ServiceRecord) {
	inst.record = record
	if record != nil {
		inst.remote.Manager = record.Manager
	}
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
func (inst *installation) recoverRecord(ctx context.Context) (*wire.ServiceRecord, error) {
	units := path.Join(inst.facts.Home, ".config/systemd/user")
	if inst.scope == place.System {
		units = "/etc/systemd/system"
	}
	out, err := inst.remote.RunOK(ctx, false, ssh.Script{Args: []string{inst.dirs.Data, units}, Body: serviceScript, MaxStdout: 4 << 10})
	manager, unit, found := strings.Cut(string(out), " ")
	if err != nil || !found {
		return nil, err
	}
	return &wire.ServiceRecord{Scope: inst.scope, Manager: manager, Unit: unit}, nil
}

// settleRuntime prefers the runtime directory in the service record to the one computed for this login. The
// computed directory can vary between logins, but the running agent's sockets are in the recorded one.
func (inst *installation) settleRuntime() {
	manager := inst.managerName()
	switch {
	case inst.scope != place.User:
	case inst.record != nil && inst.record.DataDir == inst.dirs.Data && usableRuntime(inst.record.RuntimeDir, inst.facts):
		inst.dirs.Runtime = inst.record.RuntimeDir
	case manager != "" && manager != register.Systemd:
		inst.dirs = inst.dirs.WithoutLogin(inst.facts.UID)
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
