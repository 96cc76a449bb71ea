package install

import (
	"context"
	"fmt"
	"path"
	"slices"

	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/ssh"
)

func hostOf(f *ssh.Facts) place.Host {
	return place.Host{Digest: place.MachineDigest(f.MachineID), Name: f.HostName}
}

// placesOf returns the directories of an installation of the account, by scope. It also finds an
// installation from before the host's machine ID changed (see place.Survey.Own). If the host has no
// installation in user scope, others lists those of other hosts. placesOf only reads.
func placesOf(ctx context.Context, c *ssh.Conn, f *ssh.Facts, linked ...string) (_ map[string]place.Dirs, others place.Survey, _ error) {
	facts := place.Facts{Scope: place.User, OS: f.GOOS, Account: f.User, UID: f.UID, Home: f.Home,
		DataHome: f.DataHome, MachineID: f.MachineID, RunUser: f.RunUser}
	computed, err := place.Resolve(facts)
	if err != nil {
		return nil, nil, err
	}
	res, err := c.ReadOnly(ctx, ssh.Script{Args: append([]string{computed.Data}, linked...), Body: place.SurveyScript})
	if err != nil {
		return nil, nil, err
	}
	if res.Exit != 0 {
		return nil, nil, fmt.Errorf("cannot look for installations on the machine: %w", res.Err())
	}
	survey := place.ParseSurvey(string(res.Stdout))
	if facts.Data = survey.Own(hostOf(f), linked...); facts.Data == "" {
		others = survey
	}
	out := map[string]place.Dirs{}
	for _, facts.Scope = range []string{place.User, place.System} {
		if out[facts.Scope], err = place.Resolve(facts); err != nil {
			return nil, nil, err
		}
	}
	return out, others, nil
}

// places calls placesOf with the data directories from the links to this SSH destination.
func (r *run) places(ctx context.Context) (map[string]place.Dirs, place.Survey, error) {
	if r.link.DataDir != "" || r.Links == nil {
		return placesOf(ctx, r.conn, r.facts, r.link.DataDir)
	}
	links, err := r.Links.Links()
	if err != nil {
		return nil, nil, err
	}
	var linked []string
	for _, l := range links {
		if l.Host == r.o.Host && l.Account == r.facts.User && slices.Equal(l.SSHArgs, r.o.SSH.Args()) {
			linked = append(linked, l.DataDir)
		}
	}
	return placesOf(ctx, r.conn, r.facts, linked...)
}

// claim records that an installation made under an earlier machine ID belongs to this host, so that
// agentd agrees to run here.
func (r *run) claim(ctx context.Context) error {
	h := hostOf(r.facts)
	if !place.PerHost(r.dirs.Data) || path.Base(r.dirs.Data) == h.Digest {
		return nil
	}
	_, err := r.remote.WriteFile(ctx, path.Join(r.dirs.Data, place.HostFile), h.Line(), 0o600, false)
	return err
}

// joinHome records that this host shares the home with the other installations. It returns a note to
// append to the detail of the step.
func (r *run) joinHome(ctx context.Context, others place.Survey) (note string, err error) {
	if place.PerHost(r.dirs.Data) && path.Base(r.dirs.Data) != hostOf(r.facts).Digest {
		return "; the host has a new machine ID, and keeps the installation in " + r.dirs.Data, nil
	}
	if len(others) == 0 || r.scope != place.User {
		return "", nil
	}
	_, err = r.remote.RunOK(ctx, false, ssh.Script{Args: []string{path.Dir(r.dirs.Data), place.SharedFile},
		Body: `umask 077; for d in "$1"/*; do [ ! -O "$d/installation" ] || true >> "$d/$2" || exit 1; done`})
	if err == nil {
		_, err = r.remote.WriteFile(ctx, path.Join(r.dirs.Data, place.HostFile), hostOf(r.facts).Line(), 0o600, false)
	}
	if err != nil {
		return "", fmt.Errorf("cannot record that the home is shared: %w", err)
	}
	note = "; the home is shared with another host's installation in "
	if i := slices.IndexFunc(others, func(c place.Candidate) bool { return c.Last.Digest == "" }); i >= 0 {
		return note + others[i].Data + "; update that machine, because an old agent can start on the wrong host", nil
	}
	return note + others[0].Data, nil
}
