package steps

import (
	"context"
	"fmt"
	"path"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/text/printable"
)

// HostIdentityOf returns what tells this host from others that share its home directory.
func HostIdentityOf(f *hostshell.Facts) agentpath.Host {
	return agentpath.Host{OSMachineIDDigest: agentpath.OSMachineIDDigest(f.OSMachineID), Name: f.HostName}
}

// InstallLocations describes where the account's installations are on a host, or where they would be created.
type InstallLocations struct {
	DirsByScope       map[string]agentpath.Dirs // by scope
	OtherHostInstalls agentpath.Survey          // other hosts' installations; set only if this host has no user-scope installation
	ConflictingHost   string                    // the name of another host that is using the same directory (see agentpath.Survey.OtherHostRunning)
}

// DirsFor returns the installation directories for a scope. It fails if another host is using them.
func (l InstallLocations) DirsFor(scope string) (agentpath.Dirs, error) {
	if scope == agentpath.ScopeUser && l.ConflictingHost != "" {
		return l.DirsByScope[scope], errHostConflict(l.ConflictingHost, l.DirsByScope[scope].Data)
	}
	return l.DirsByScope[scope], nil
}

func errHostConflict(host, data string) error {
	return fault.New(fault.Refused, "other_host",
		"the agent in %s is running on another host, %s, that shares this home directory", data, printable.Line(host)).
		WithHint("give each host its own /etc/machine-id, or install with --scope system")
}

// SurveyInstallations reads the installations that the account has in its home directory, and in the further data directories.
func SurveyInstallations(ctx context.Context, host hostshell.Runner, home string, dirs ...string) (agentpath.Survey, error) {
	res, err := host.RunReadOnly(ctx, hostshell.Script{Args: append([]string{home}, dirs...), Body: agentpath.HomeSurveyScript})
	if err != nil {
		return nil, err
	}
	if res.ExitCode != 0 {
		return nil, fmt.Errorf("cannot look for installations on the machine: %w", res.Err())
	}
	return agentpath.ParseSurvey(string(res.Stdout)), nil
}

// DefaultScope is the user scope, except for root: a user service needs a login session, which root usually does
// not have.
func DefaultScope(f *hostshell.Facts) string {
	if f.UID == 0 {
		return agentpath.ScopeSystem
	}
	return agentpath.ScopeUser
}

// ClaimForHost marks the installation as belonging to this host if the OS machine ID has changed since the install.
// Otherwise agentd would refuse to run here.
func (inst *Installation) ClaimForHost(ctx context.Context) error {
	h := HostIdentityOf(inst.Facts)
	if !agentpath.IsPerHostDir(inst.Dirs.Data) || path.Base(inst.Dirs.Data) == h.OSMachineIDDigest {
		return nil
	}
	_, err := inst.RemoteShell.WriteFile(ctx, path.Join(inst.Dirs.Data, agentpath.LastHostFile), h.FileContent(), 0o600, false)
	return err
}

// RecordSharedHome records that this host shares its home directory with other hosts. It returns a note for the step's
// progress line.
func (inst *Installation) RecordSharedHome(ctx context.Context, others agentpath.Survey) (note string, err error) {
	if agentpath.IsPerHostDir(inst.Dirs.Data) && path.Base(inst.Dirs.Data) != HostIdentityOf(inst.Facts).OSMachineIDDigest {
		return "; the host's OS machine ID has changed, but the host still uses its existing installation in " + inst.Dirs.Data, nil
	}
	if len(others) == 0 || inst.Scope != agentpath.ScopeUser {
		return "", nil
	}

	_, err = inst.RemoteShell.RunForOutput(ctx, false, hostshell.Script{Args: []string{path.Dir(inst.Dirs.Data), agentpath.SharedHomeMarkerFile},
		Body: `umask 077; for d in "$1"/*; do [ ! -O "$d/installation" ] || true >> "$d/$2" || exit 1; done`})
	if err == nil {
		_, err = inst.RemoteShell.WriteFile(ctx, path.Join(inst.Dirs.Data, agentpath.LastHostFile), HostIdentityOf(inst.Facts).FileContent(), 0o600, false)
	}
	if err != nil {
		return "", fmt.Errorf("cannot record that the home directory is shared with another host: %w", err)
	}

	note = "; the home directory is shared with another host, whose installation is in "
	if i := slices.IndexFunc(others, func(c agentpath.FoundInstallation) bool { return c.LastHost.OSMachineIDDigest == "" }); i >= 0 {
		return note + others[i].DataDir + "; update that machine, because its agent is old and might start on the wrong host", nil
	}

	return note + others[0].DataDir, nil
}
