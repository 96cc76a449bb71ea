package team

import (
	"context"
	"errors"
	"strings"

	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// maxUndoRounds limits the race with a thief who is still at work.
const maxUndoRounds = 5

// undoThiefAtPlane takes back the rights that the stolen keys have granted at the plane since the theft.
func (r *removal) undoThiefAtPlane(ctx context.Context, c *factory.Call, p *localstate.Plane) error {
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	for range maxUndoRounds {
		persons, err := client.Persons(ctx) // before the log, which then explains all of them
		if err != nil {
			return err
		}
		trail, err := team.ReadTrail(ctx, client, p.Team(), r.AlreadyRemovedKeys(p.Team()), r.StolenAt)
		if err != nil {
			return err
		}

		undo := trail.Plan(persons)
		if undo.IsEmpty() {
			if len(trail.OthersInvited) > 0 {
				r.followUps.Add(team.FollowUpf(team.AccessRemains, "Check the new keys of these users at the plane, whose invitations may have been stolen too: %s",
					strings.Join(trail.OthersInvited, ", ")))
			}
			return nil
		}

		for _, person := range undo.Lock {
			err = errors.Join(err, r.lockPlaneUser(ctx, c.Call, p, client, person))
		}
		if err == nil && len(undo.Lock) == 0 { // a lock revokes some of the rest
			err = undo.Apply(ctx, c, client)
		}
		if err != nil {
			return err
		}
	}

	return errors.New("the stolen keys keep granting new rights")
}

// quarantineAtPlane only warns of a failure, because selectors and releases go by the signed entries.
func (r *removal) quarantineAtPlane(ctx context.Context, c *factory.Call, p *localstate.Plane) {
	_, client, err := c.Factory.ConnectPlane()
	if err == nil {
		err = team.QuarantineAtPlane(ctx, p, client)
	}
	if err != nil {
		r.followUps.Add(team.FollowUpf(team.AccessRemains,
			"warning: the plane may still show the names and labels of the machines that a stolen key added; you can run this command again: %s", err))
	}
}
