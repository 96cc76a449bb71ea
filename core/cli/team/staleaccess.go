package team

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

func printStaleAccess(out *command.Text, staleAccess team.StaleAccess) {
	for _, line := range staleAccess.FollowUps().Lines() {
		out.Printf("%s\n", line)
	}
}

func printUnenforcedLimits(out *command.Text, keys []team.UnappliedRestriction) {
	printStaleAccess(out, team.StaleAccess{UnappliedRestrictedKeys: keys})
}

// findStaleAccess asks the plane and the built-in depot where removed keys still work.
func findStaleAccess(ctx context.Context, c *factory.Call, p *localstate.Plane) (r team.StaleAccess, err error) {
	if !team.NeedsStaleAccessCheck(p.Team()) {
		return r, nil
	}

	_, client, err := c.Factory.ConnectPlane()
	if err == nil {
		r, err = team.FindStaleAccess(ctx, factory.TeamDeps(c, p, ""), client)
	}

	switch {
	case len(p.Team().MemberList.FormerKeys) == 0:
		return r, nil // no removal waits for an answer
	case err != nil:
		return team.StaleAccess{}, err
	}

	r.FormerKeys = team.AddDepotLingeringKeys(ctx, factory.TeamDeps(c, p, ""), r.FormerKeys)
	return r, nil
}
