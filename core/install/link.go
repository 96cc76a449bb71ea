package install

import (
	"context"

	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/operator"
)

// Link verifies that the host is the given machine (R5), and then stores its SSH destination. If the agent is
// stopped, Link checks the credential file instead, because `fleet start` cannot start the agent without a
// link.
func (e *Env) Link(ctx context.Context, machine, hostArg string, flags sshconfig.Flags) (operator.Link, error) {
	row, err := e.Plane.Machine(ctx, machine)
	if err != nil {
		return operator.Link{}, err
	}
	m := e.newLinked(operator.Link{Machine: row.ID, Host: hostArg})
	disconnect, err := m.connectWith(ctx, flags, openToChange)
	if err != nil {
		return operator.Link{}, err
	}
	defer disconnect()
	if m.inst.found.latched {
		err = m.matchOnDisk(ctx)
	} else {
		_, err = m.match(ctx)
	}
	if err != nil {
		return operator.Link{}, err
	}
	l := m.inst.newLink(row, m.inst.found.current)
	return l, e.Links.SaveLink(ctx, l)
}
