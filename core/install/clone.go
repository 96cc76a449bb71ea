package install

import (
	"context"
	"path"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/place"
)

// A host with a cloned disk has the same identity as the original. Installing on the clone must not overwrite
// the original's link, or every later command would reach the wrong host (R28).

// formerLink returns the stored link of the admitted machine, or an empty link. `same` reports whether the
// link and this install use the same SSH destination.
func (r *run) formerLink() (l operator.Link, same bool, err error) {
	links, err := r.Links.Links()
	if i := slices.IndexFunc(links, func(l operator.Link) bool { return l.Machine == r.admitted.Machine }); i >= 0 {
		l = links[i]
	}
	return l, l.Host == r.o.Host && slices.Equal(l.SSHArgs, r.o.SSH.Args()), err
}

// refuseClone returns an error if the host looks like a clone of the admitted machine. The plane needs several checks
// to detect a clone, so refuseClone also uses a heuristic: the plane reports the machine as running, but this install
// has a different SSH destination, OS machine ID and name.
func (r *run) refuseClone(ctx context.Context) error {
	l, same, err := r.formerLink()
	if same || err != nil {
		return err
	}
	row, err := r.Plane.Machine(ctx, r.admitted.Machine)
	if err != nil {
		return err
	}
	newID := place.PerHost(r.dirs.Data) && path.Base(r.dirs.Data) != hostOf(r.facts).Digest
	allNew := l.Host != "" && newID && r.o.Name != "" && r.o.Name != row.Name
	if row.CloneSuspected || allNew && Running(row) {
		return fault.New(fault.Refused, "clone_suspected", "%s has the identity of %s (%s), which seems to run on another host too", r.o.Host, row.Name, row.ID).
			WithHint("if this host is a copy, run the following command on it, and then install again: %s\nif this host is the original, run: %s",
				r.agentdCommand("uninstall"), r.hostCommand("host", "link", row.ID))
	}
	return nil
}
