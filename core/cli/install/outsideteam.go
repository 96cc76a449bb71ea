package install

import (
	"context"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// warnIfOutsideTeam warns if the plane's machines have a team that this workstation has not joined. It is never an error,
// because a user may want a private machine.
func warnIfOutsideTeam(ctx context.Context, c *command.Call, p *localstate.Plane, client *planeclient.Client) {
	if p.Team() != nil || !team.MachinesHaveTeam(ctx, client) {
		return
	}

	c.Notef("fleet: warning: this plane has a team that this workstation has not joined, so new machines will be outside the team")
	c.Notef("fleet: its members cannot send them orders or releases; to add machines for the team, see: fleet help install")
}
