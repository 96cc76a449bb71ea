package install

import (
	"context"
	"fmt"
	"path"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/place"
	"fleet.example/fleet/core/text/printable"
)

func hostOf(f *ssh.Facts) place.Host {
	return place.Host{Digest: place.MachineDigest(f.MachineID), Name: f.HostName}
}

// sites describes where the account's installations are on a host, or where they would be created.
type sites struct {
	dirs   map[string]place.Dirs // by scope
	others place.Survey          // other hosts' installations; set only if this host has no user-scope installation
	rival  string                // the name of another host that is using the same directory (see place.Survey.Rival)
}

// in() returns the installation directories for a scope. It fails if another host is using them.
func (s sites) in(scope string) (place.Dirs, error) {
	if scope == place.User && s.rival != "" {
		return s.dirs[scope], errRival(s.rival, s.dirs[scope].Data)
	}
	return s.dirs[scope], nil
}

func errRival(host, data string) error {
	return fault.New(fault.Refused, "other_host", "the agent in %s runs on another host, %s, that shares this home directory", data, printable.Line(host)).
		WithHint("give each host its own /etc/machine-id, or install with --scope system")
}

func survey(ctx context.Context, host ssh.Runner, home string, dirs ...string) (place.Survey, error) {
	res, err := host.ReadOnly(ctx, ssh.Script{Args: append([]string{home}, dirs...), Body: place.HomeSurveyScript})
	if err != nil {
		return nil, err
	}
	if res.Exit != 0 {
		return nil, fmt.Errorf("cannot look for installations on the machine: %w", res.Err())
	}
	return place.ParseSurvey(string(res.Stdout)), nil
}

// placesOf finds the account's installation directories without changing anything on the host. It recognizes
// an installation even if the OS machine ID or XDG_DATA_HOME has changed since the install (see
// place.Survey.Own). `linked` lists the data directories from stored links. `wanted`, if set, is the data
// directory to prefer among several user-scope installations.
func placesOf(ctx context.Context, c *ssh.Conn, f *ssh.Facts, wanted string, linked ...string) (sites, error) {
	s := sites{dirs: map[string]place.Dirs{}}
	host := hostOf(f)
	facts := place.Facts{Scope: place.User, OS: f.GOOS, Account: f.User, UID: f.UID, Home: f.Home,
		DataHome: f.DataHome, MachineID: f.MachineID, RunUser: f.RunUser}
	computed, err := place.Resolve(facts)
	if err != nil {
		return s, err
	}
	all, err := survey(ctx, c, f.Home, append([]string{computed.Data}, linked...)...)
	if err != nil {
		return s, err
	}
	facts.Data = all.Own(host, linked...)
	switch {
	case all.Has(wanted) && path.Base(wanted) == host.Digest:
		facts.Data = wanted
	case all.Has(computed.Data):
		facts.Data = computed.Data
	case facts.Data == "":
		s.others = all
	}
	s.rival = all.Rival(host, facts.Data)
	for _, facts.Scope = range []string{place.User, place.System} {
		if s.dirs[facts.Scope], err = place.Resolve(facts); err != nil {
			return s, err
		}
	}
	return s, nil
}

// defaultScope is the user scope, except for root: a user service needs a login session, which root usually does
// not have.
func defaultScope(f *ssh.Facts) string {
	if f.UID == 0 {
		return place.System
	}
	return place.User
}

// claim marks the installation as belonging to this host if the OS machine ID has changed since the install.
// Otherwise agentd would refuse to run here.
func (inst *installation) claim(ctx context.Context) error {
	h := hostOf(inst.facts)
	if !place.PerHost(inst.dirs.Data) || path.Base(inst.dirs.Data) == h.Digest {
		return nil
	}
	_, err := inst.remote.WriteFile(ctx, path.Join(inst.dirs.Data, place.HostFile), h.Line(), 0o600, false)
	return err
}

// joinHome records that this host shares its home directory with other hosts. It returns a note for the step's
// progress line.
func (inst *installation) joinHome(ctx context.Context, others place.Survey) (note string, err error) {
	if place.PerHost(inst.dirs.Data) && path.Base(inst.dirs.Data) != hostOf(inst.facts).Digest {
		return "; the host's OS machine ID has changed, but the host still uses its existing installation in " + inst.dirs.Data, nil
	}
	if len(others) == 0 || inst.scope != place.User {
		return "", nil
	}
	_, err = inst.remote.RunOK(ctx, false, ssh.Script{Args: []string{path.Dir(inst.dirs.Data), place.SharedFile},
		Body: `umask 077; for d in "$1"/*; do [ ! -O "$d/installation" ] || true >> "$d/$2" || exit 1; done`})
	if err == nil {
		_, err = inst.remote.WriteFile(ctx, path.Join(inst.dirs.Data, place.HostFile), hostOf(inst.facts).Line(), 0o600, false)
	}
	if err != nil {
		return "", fmt.Errorf("cannot record that the home directory is shared with another host: %w", err)
	}
	note = "; the home directory is shared with another host, whose installation is in "
	if i := slices.IndexFunc(others, func(c place.Candidate) bool { return c.Last.Digest == "" }); i >= 0 {
		return note + others[i].Data + "; update that machine, because its agent is old and might start on the wrong host", nil
	}
	return note + others[0].Data, nil
}
