package people

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/ask"
	"fleet.example/fleet/core/workstation/team"
)

// InviteMember invites a member of a team to the plane, and writes the invitation with the team's pin into a
// new file.
func InviteMember(ctx context.Context, c *command.Call, name, file string, pin teamlist.Digest) error {
	p, client, err := ask.ConnectPlane(c)
	if err != nil {
		return err
	}
	defer client.Close()
	planeInvitation, err := team.GiveAccess(ctx, client, p.Team(), name)
	if err != nil {
		return err
	}
	if planeInvitation.Empty() { // the plane knows the key, and ignores the first line
		planeInvitation = secret.New("fi_")
	}
	text := invitation.Invitation{Secret: planeInvitation, TeamPin: pin}.Format()
	if err := (secretOutput{file}).write(c, text.Reveal()); err != nil {
		return err
	}
	if !c.WantsJSON() {
		c.Notef("%s is invited to the plane.", name)
	}
	return nil
}
