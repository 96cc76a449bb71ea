package teamautosave

import (
	"context"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/localstate"
)

// RequireTeamPlane returns the current plane. It fails if that has no team.
func RequireTeamPlane(c *factory.Call) (*localstate.Plane, error) {
	p, err := c.Factory.Plane()
	if err == nil && p.Team() == nil {
		err = errNoTeam(p)
	}
	return p, err
}

func errNoTeam(p *localstate.Plane) error {
	return fault.New(fault.NotFound, "no_team", "this workstation has no team for the plane %s", p.URL()).
		WithSteps(
			remedy.Fix("to join a team", "login", "--invite-file", "FILE").WithPlaceholder(),
			remedy.Fix("to recover your own team on a new workstation", "team", "recover"),
			remedy.Fix("to create a team", "team", "init", "DIR").WithPlaceholder(),
		)
}

// CheckMemberListCurrent returns an error if the depot or a machine has a member list that this workstation is missing. That list
// may remove a member, so it is then unsafe to encrypt anything for the team.
func CheckMemberListCurrent(ctx context.Context, c *factory.Call, p *localstate.Plane, client *planeclient.Client) error {
	settings := p.Team().Settings
	if settings == nil || settings.Depot == nil || settings.Depot.Bucket != "" {
		return p.MemberLists().CheckNoNewerListInTeam(ctx, client, nil)
	}
	d, err := c.Factory.OpenDepot(settings.Depot.Location())
	if err != nil {
		return err
	}
	defer d.Close()
	return p.MemberLists().CheckNoNewerListInTeam(ctx, client, d)
}
