package install

import (
	"context"
	"path"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/system/agentpath"
)

// A host with a cloned disk has the same identity as the original. Installing on the clone must not overwrite
// the original's link, or every later command would reach the wrong host (R28).

// storedLink returns the stored link of the admitted machine, or an empty link. `same` reports whether the
// link and this install use the same SSH destination.
func (op *installer) storedLink() (l sshlink.Link, same bool, err error) {
	links, err := op.env.Links.All()
	if i := slices.IndexFunc(links, func(l sshlink.Link) bool { return l.MachineID == op.inst.MachineID }); i >= 0 {
		l = links[i]
	}
	return l, linkHasDestination(l, op.conn.Destination()), err
}

// refuseClone returns an error if the host looks like a clone of the admitted machine. The plane needs several check-ins
// to detect a clone, so refuseClone also uses a heuristic: the plane reports the machine as running, but this install
// has a different SSH destination, OS machine ID and name.
func (op *installer) refuseClone(ctx context.Context) error {
	l, same, err := op.storedLink()
	if same || err != nil {
		return err
	}

	row, err := op.env.Plane.Machine(ctx, op.inst.MachineID)
	if err != nil {
		return err
	}

	newID := agentpath.IsPerHostDir(op.inst.Dirs.Data) && path.Base(op.inst.Dirs.Data) != steps.HostIdentityOf(op.inst.Facts).OSMachineIDDigest
	hasNewName := op.opts.MachineName != "" && op.opts.MachineName != row.Name
	allNew := l.Host != "" && newID && hasNewName
	originalRunsElsewhere := allNew && IsReportedRunning(row)
	if row.CloneSuspected || originalRunsElsewhere {
		return fault.New(fault.Refused, "clone_suspected",
			"%s has the identity of %s (%s), which also appears to be running on another host", op.opts.Host, row.Name, row.ID).
			WithHint("if this host is a copy, run the following command on it, and then install again: %s\nif this host is the original, run: %s",
				op.inst.AgentdCommand("uninstall"), op.conn.Destination().FleetCommandLine("host", "link", row.ID))
	}

	return nil
}
