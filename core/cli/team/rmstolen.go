package team

import (
	"context"
	"errors"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// maxUndoRounds limits the race with a thief who is still at work.
const maxUndoRounds = 5

// undoThiefAtPlane takes back the rights that the stolen keys have granted at the plane since the theft.
func (r *removeOptions) undoThiefAtPlane(ctx context.Context, c *factory.Call, p *localstate.Plane) error {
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
				r.withTodoOutput(c.Call).Notef("Check the new keys of these users at the plane, whose invitations may have been stolen too: %s",
					strings.Join(trail.OthersInvited, ", "))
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

// printFrozenMachines names the commands for the machines that a version with new secrets would skip.
func printFrozenMachines(c *command.Call, entries []localstate.TeamEntry) {
	for _, e := range entries {
		for _, release := range releasestate.FrozenReleases(e.Labels) {
			if release == "all" {
				release = "RELEASE"
			}
			c.Notef("%s is frozen, so it keeps its old secrets. Once you have checked its version, run: %s && %s", e.Name,
				command.Quote("fleet", "release", "keep", release), command.Quote("fleet", "release", "sync", release, "--again", e.Name, "--each", "DIR"))
		}
	}
}
