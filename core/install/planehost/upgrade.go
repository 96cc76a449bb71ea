package planehost

import (
	"context"
	"fmt"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/hostshell"
)

// InstalledPrograms describes the programs of a server.
type InstalledPrograms struct {
	PlanedVersion, DepotdVersion string
	DepotURL                     string

	planedPath         string // the path of the installed planed
	installMethod      string // what installed the programs: "setup", a package manager, or "" if unknown; "replica" on a joined replica
	anyServiceStopped  bool   // a service is not running, as after a power cut during an upgrade
	anyServiceDisabled bool   // an administrator has stopped and disabled a service, as on the old host after a move
	unsafeUploadPath   string // a part of the upload directory's path that another account can change
}

// installationScript prints lines of a name and a value. $1 is the path of planed.
const installationScript = exposedFunctions + `
"$1" version
if [ -e /var/lib/fleet/replica.key ] && [ ! -e /var/lib/fleet/plane.db ] && [ ! -e /etc/fleet-depot/settings ]; then
  echo source replica
  exit
fi
"${1%/*}/depotd" version
sed -n 's/^URL=/depot-url /p' /etc/fleet-depot/settings 2>/dev/null || :
from_setup() { grep -qs '^# Written by planed setup' "$(systemctl show --value --property FragmentPath "$1")"; }
if [ "$1" = /usr/local/bin/planed ] && from_setup planed && from_setup depotd; then
  echo source setup
elif dpkg -S "$1" >/dev/null 2>&1; then
  echo source apt
elif rpm -qf "$1" >/dev/null 2>&1; then
  if command -v zypper >/dev/null; then echo source zypper; else echo source dnf; fi
fi
{ systemctl -q is-active planed && systemctl -q is-active depotd; } || echo stopped
for unit in planed depotd; do systemctl -q is-active $unit || systemctl -q is-enabled $unit || echo disabled; done
refuse_exposed "$programs"`

// InspectPrograms examines the programs of a host that has a plane.
func (h Host) InspectPrograms(ctx context.Context, s State) (InstalledPrograms, error) {
	in := InstalledPrograms{planedPath: s.PlanedPath}
	if s.PlanedPath == "" {
		return in, in.CheckReplaceable()
	}

	out, err := hostshell.StdoutOrError(h.runAsRoot(ctx, installationScript, s.PlanedPath))
	if err != nil {
		return in, fmt.Errorf("cannot read the server's version: %w", err)
	}

	for line := range strings.SplitSeq(string(out), "\n") {
		switch name, value, _ := strings.Cut(line, " "); name {
		case "planed":
			in.PlanedVersion = value
		case "depotd":
			in.DepotdVersion = value
		case "depot-url":
			in.DepotURL, _ = wire.NormalizePlaneURL(strings.Trim(value, `"'`)) // planed setup replaces an invalid one
		case "source":
			in.installMethod = value
		case "stopped":
			in.anyServiceStopped = true
		case "disabled":
			in.anyServiceDisabled = true
		case "exposed":
			in.unsafeUploadPath = value
		}
	}

	return in, nil
}

// CheckReplaceable returns an error unless fleet may replace the programs. Its hint says what to do instead.
func (in InstalledPrograms) CheckReplaceable() error {
	switch in.installMethod {
	case "setup":
		if in.unsafeUploadPath != "" {
			return errWritableByOthers(in.unsafeUploadPath)
		}
		if in.anyServiceDisabled {
			return fault.New(fault.Refused, wire.CodeConflict, "the server's plane or depot is stopped and disabled, and an upgrade would start it").
				WithHint("if it should run, first run on the server: sudo systemctl enable --now planed depotd")
		}
		return nil
	case "replica":
		return fault.New(fault.Refused, wire.CodeConflict, "the server is a replica that has no depot, so fleet cannot back it up or upgrade it").
			WithHint("upgrade the first server; then install the new planed on this replica, and run there: sudo planed setup")
	case "apt":
		return errPackageManaged(in.installMethod, "fleet-plane_*.deb")
	case "dnf", "zypper":
		return errPackageManaged(in.installMethod, "fleet-plane-*.rpm")
	}

	return fault.New(fault.Refused, wire.CodeConflict, "the server's programs were not installed by setup, so fleet will not replace them").
		WithHint("upgrade planed and depotd the way they were installed, then run on the server: sudo planed setup")
}

func errPackageManaged(manager, file string) error {
	return fault.New(fault.Refused, wire.CodeConflict, "the server's programs are managed by %s, so fleet will not replace them", manager).
		WithHint("copy the new package to the server, and run there: sudo planed backup --server && sudo %s install ./%s && sudo planed setup", manager, file)
}

// RunsVersion reports whether both services are running with this version.
func (in InstalledPrograms) RunsVersion(version string) bool {
	return in.PlanedVersion == version && in.DepotdVersion == version && !in.anyServiceStopped
}

// CheckNotDowngrade returns an error if installing this version could be a downgrade.
func (in InstalledPrograms) CheckNotDowngrade(version string) error {
	for _, installed := range []string{in.PlanedVersion, in.DepotdVersion} {
		switch {
		case artifact.IsNewerVersion(installed, version):
			return fault.New(fault.Refused, wire.CodeConflict, "the server runs %s, which is newer than %s; nothing was changed", installed, version).
				WithHint("upgrade fleet on this workstation")
		case installed != version && !artifact.IsNewerVersion(version, installed):
			return fault.New(fault.Refused, wire.CodeConflict,
				"cannot tell whether %s is newer than the server's version %q; nothing was changed", version, installed).
				WithHint("to install it anyway, copy planed and depotd to the server, and run there: sudo planed backup --server && sudo ./planed setup")
		}
	}

	return nil
}

// BackUpOnHost writes a backup with the installed programs, and returns its path on the host.
func (h Host) BackUpOnHost(ctx context.Context, in InstalledPrograms) (string, error) {
	path, err := h.RunNightlyBackup(ctx, in.planedPath)
	if err != nil {
		return "", fmt.Errorf("cannot back up the server, so it was not upgraded: %w", err)
	}
	return path, nil
}

// RunNightlyBackup makes the server's next backup now, and returns its path on the host.
func (h Host) RunNightlyBackup(ctx context.Context, planed string) (string, error) {
	path, err := hostshell.StdoutOrError(h.runAsRoot(ctx, `enter; "$1" backup --server`, planed))
	return strings.TrimSpace(string(path)), err
}

// upgradeScript runs the uploaded planed, if the installed one ($1) is still version $2 and the uploaded one is still $3.
const upgradeScript = `enter
if [ "$("$1" version)" != "planed $2" ] || [ "$("$programs/planed" version)" != "planed $3" ]; then
  echo "the programs changed in the meantime; another upgrade may be running" >&2
  exit 1
fi
trap 'rm -f "$programs/planed" "$programs/depotd"; rmdir "$programs" 2>/dev/null || :' EXIT
"$programs/planed" setup --json`

// Upgrade installs the version that UploadPrograms has sent. If its services do not start, planed setup restores the
// previous programs.
func (h Host) Upgrade(ctx context.Context, in InstalledPrograms, version string) error {
	result, err := h.runAsRoot(ctx, upgradeScript, in.planedPath, in.PlanedVersion, version)
	if err == nil && result.ExitCode != 0 {
		return planedSetupError(result)
	}
	return err
}
