package steps

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// The service record describes how the agent was registered with a service manager. The service may still
// exist after the record, or even the whole data directory, is gone. In that case, the installer looks for the
// service's files.

// ReadServiceRecord reads the service record. It returns nil if no service is registered.
func (inst *Installation) ReadServiceRecord(ctx context.Context) (*wire.ServiceRecord, error) {
	rec, err := osservice.ReadRecord(ctx, inst.RemoteShell, inst.Dirs.Data)
	if errors.Is(err, osservice.ErrDamagedRecord) {
		return inst.InferRecordFromFiles(ctx)
	}
	return rec, err
}

// SetServiceRecord sets the service record, which may be nil.
func (inst *Installation) SetServiceRecord(record *wire.ServiceRecord) {
	inst.ServiceRecord = record
	if record != nil {
		inst.RemoteShell.ServiceManager = record.Manager
	}
}

// findServiceScript prints the service manager and the service file for the installation in $1. $2 is the
// directory of systemd's units.
const findServiceScript = agentpath.UnitDataDirShellFunc + `
for f in "$2"/fleet-agent*.service; do
  [ "$(unit_data "$f")" != "$1" ] || { printf 'systemd %s' "${f##*/}"; exit; }
done
for f in "$1"/service/fleet-agent*.sh; do
  [ ! -e "$f" ] || { printf 'plain %s' "${f##*/}"; exit; }
done`

// InferRecordFromFiles reconstructs a partial record from the service files. It returns nil if there are no such
// files.
func (inst *Installation) InferRecordFromFiles(ctx context.Context) (*wire.ServiceRecord, error) {
	units := path.Join(inst.Facts.Home, ".config/systemd/user")
	if inst.Scope == agentpath.ScopeSystem {
		units = "/etc/systemd/system"
	}

	out, err := inst.RemoteShell.RunForOutput(ctx, false, hostshell.Script{Args: []string{inst.Dirs.Data, units}, Body: findServiceScript, MaxStdout: 4 << 10})
	manager, unit, found := strings.Cut(string(out), " ")
	if err != nil {
		return nil, err
	}
	if !found {
		return inst.recordFromPlugins(ctx), nil
	}

	return &wire.ServiceRecord{InstallScope: inst.Scope, Manager: manager, Unit: unit}, nil
}

// recordFromPlugins returns a partial record for the first plugin whose files exist and refer to this installation, or nil.
func (inst *Installation) recordFromPlugins(ctx context.Context) *wire.ServiceRecord {
	if inst.deps.ListManagers == nil {
		return nil
	}

	for _, name := range inst.deps.ListManagers(inst.Facts.GOOS, inst.Facts.GOARCH).UsableNames {
		m, err := inst.deps.LaunchManager(ctx, name)
		if err != nil {
			continue
		}

		s := inst.serviceFor(m)
		found, _ := m.Detect(ctx, s.Host) // the files can exist even if the service manager is not running
		s.Spec.Details = found.Details
		unit, _ := s.RegisteredUnit(ctx) // a plugin fails for a scope that it does not support
		inst.deps.CloseManager(m)
		if unit != "" {
			return &wire.ServiceRecord{InstallScope: inst.Scope, Manager: name, Unit: unit}
		}
	}

	return nil
}

// ResolveRuntimeDir prefers the runtime directory in the service record to the one computed for this login. The
// computed directory can vary between logins, but the running agent's sockets are in the recorded one.
func (inst *Installation) ResolveRuntimeDir() {
	manager := inst.ManagerName()
	switch {
	case inst.Scope != agentpath.ScopeUser:
	case inst.ServiceRecord != nil && inst.ServiceRecord.DataDir == inst.Dirs.Data && isRuntimeDirUsable(inst.ServiceRecord.RuntimeDir, inst.Facts):
		inst.Dirs.Runtime = inst.ServiceRecord.RuntimeDir
	case manager != "" && manager != osservice.Systemd:
		inst.Dirs = inst.Dirs.WithRuntimeOutsideRunUser(inst.Facts.UID)
	}
}

// isRuntimeDirUsable reports whether the account can still use a recorded runtime directory. The account's user ID
// may have changed since the install.
func isRuntimeDirUsable(dir string, f *hostshell.Facts) bool {
	if rest, ok := strings.CutPrefix(dir, "/run/user/"); ok {
		return f.HasRunUserDir && strings.HasPrefix(rest, fmt.Sprintf("%d/", f.UID))
	}
	if rest, ok := strings.CutPrefix(dir, agentpath.TmpRuntimeDirPrefix); ok {
		return strings.HasPrefix(rest, fmt.Sprintf("%d-", f.UID))
	}
	return path.IsAbs(dir)
}
