package osservice

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/plugins/sdk"
)

// Hosts that share a home directory also share their service files, so each installation needs its own service
// name, and must never write or remove another installation's files. The first installation uses serviceName.
// Later ones append the name of their data directory. An install creates its installation ID before it looks
// for other installations, so two concurrent installs cannot both conclude that they came first.

// Systemd is the name of the plugin for systemd.
const Systemd = "systemd"

func perHostServiceName(data string) string { return serviceName + "-" + path.Base(data) }

// RecordedServiceName returns the registered service name for the installation in `data`. rec can be nil.
func RecordedServiceName(data string, rec *wire.ServiceRecord) string {
	if rec != nil && agentpath.IsPerHostDir(data) && strings.Contains(rec.Unit, perHostServiceName(data)) {
		return perHostServiceName(data)
	}
	return serviceName
}

// listSiblingsScript lists the other installations whose data directories are siblings of $1. $2 is the home
// directory. The script exits with status exitUnitTaken if an installation under a different XDG_DATA_HOME already
// uses the default unit name.
const listSiblingsScript = agentpath.UnitDataDirShellFunc + `
d=$(unit_data "$2/.config/systemd/user/` + serviceName + `.service")
[ "${d%/*}" = "${1%/*}" ] || [ ! -O "$d/installation" ] || [ "$(cat "$d/installation")" = "$(cat "$1/installation")" ] || exit 90
for d in "${1%/*}"/*; do [ "$d" = "$1" ] || [ ! -e "$d/installation" ] || echo "${d##*/}"; done`

const exitUnitTaken = 90

// ChooseUniqueName sets Spec.Name to a name that no other installation uses. Call it before the service
// files are written or removed. h gives unrestricted access to the machine, and rec can be nil.
func (s *Service) ChooseUniqueName(ctx context.Context, h sdk.Host, rec *wire.ServiceRecord) error {
	data := s.Spec.DataDir
	s.Spec.Name = RecordedServiceName(data, rec)
	if s.Spec.Name != serviceName || !agentpath.IsPerHostDir(data) {
		return nil
	}

	facts, err := h.Facts(ctx)
	if err != nil {
		return err
	}

	others, err := h.Run(ctx, sdk.Command{Argv: []string{"/bin/sh", "-c", listSiblingsScript, "sh", data, facts.Home}})
	if err != nil {
		return fmt.Errorf("cannot look for other installations in the home directory: %w", err)
	}

	if others.Exit == exitUnitTaken && s.Manager.Description().Name == Systemd {
		s.Spec.Name = perHostServiceName(data)
		return nil
	}

	if others.Exit == 0 && len(others.Stdout) == 0 {
		return nil
	}
	if own, err := s.ownsFiles(ctx); own || err != nil {
		return err
	}

	// This installation switches to its own service name. Older versions of fleet gave every service the default
	// name, so first stop any agent that still runs under it. Other hosts that share the home directory are not
	// affected.
	if err := s.Manager.Stop(ctx, s.Host, s.Spec); err != nil && rec != nil {
		return err
	}

	s.Spec.Name = perHostServiceName(data)
	return nil
}

// ownsFiles reports whether a service file exists for Spec.Name and refers to this installation.
func (s *Service) ownsFiles(ctx context.Context) (bool, error) {
	rendered, err := s.Render(ctx)
	if err != nil || len(rendered.Files) == 0 {
		return err == nil, err
	}
	return s.anyMentionsDataDir(ctx, rendered.Files)
}

// RegisteredUnit returns the name of the service if its files exist and refer to this installation, and otherwise "".
func (s *Service) RegisteredUnit(ctx context.Context) (string, error) {
	rendered, err := s.Render(ctx)
	if err != nil {
		return "", err
	}
	if found, err := s.anyMentionsDataDir(ctx, rendered.Files); !found {
		return "", err
	}
	return rendered.Unit, nil
}

func (s *Service) anyMentionsDataDir(ctx context.Context, files []sdk.File) (bool, error) {
	for _, f := range files {
		have, err := ReadServiceFile(ctx, s.Host, f)
		if err != nil {
			return false, err
		}
		if mentionsDataDir(have, s.Spec.DataDir) {
			return true, nil
		}
	}
	return false, nil
}

// mentionsDataDir searches only for the end of the data directory's path, because a file may contain the rest in escaped form.
func mentionsDataDir(file []byte, data string) bool {
	return bytes.Contains(file, []byte("fleet-agent/"+path.Base(data)+"/"))
}

// StartsOtherInstallation reports whether a service file in a home directory starts another agent than the one in `data`.
func StartsOtherInstallation(file []byte, data string) bool {
	return agentpath.IsPerHostDir(data) && bytes.Contains(file, []byte("fleet-agent/")) && !mentionsDataDir(file, data)
}
