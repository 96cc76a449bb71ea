package team

import (
	"slices"

	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// LinksAwaitingApproval returns the team's machines whose links this workstation does not use yet, because the user has not
// approved what they would run (see teamdir.Link.DescribeRiskyParts).
func LinksAwaitingApproval(dirs localstate.Dirs, p *localstate.Plane) ([]teamdir.Machine, error) {
	choice, err := p.Membership().Settings()
	if err != nil {
		return nil, err
	}

	links, err := linksByID(p)
	if err != nil {
		return nil, err
	}

	machines, err := dirs.AcceptedTeamMachines(p.Team())
	return slices.DeleteFunc(machines, func(m teamdir.Machine) bool {
		_, linked := links[m.ID]
		return linked || m.Link == nil || !slices.Contains(choice.UnconfirmedLinkIDs, m.ID)
	}), err
}

func linksByID(p *localstate.Plane) (map[string]localstate.Link, error) {
	links, err := p.Links().All()
	byID := make(map[string]localstate.Link, len(links))
	for _, l := range links {
		byID[l.MachineID] = l
	}
	return byID, err
}
