package people

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/ask"
)

// InviteMember invites a member of a team to the plane as an operator, and writes the invitation with the team's pin into a
// new file.
func InviteMember(ctx context.Context, c *command.Call, name, file string, pin teamlist.Digest) error {
	client, err := ask.Connect(c)
	if err != nil {
		return err
	}
	defer client.Close()
	person, err := client.Person(ctx, name)
	if err != nil && fault.Of(err).Exit != fault.NotFound {
		return err
	}
	if err == nil && person.Locked {
		return fault.New(fault.Refused, wire.CodeConflict, "the plane has locked %s", name).WithHint("fleet person unlock %s", name)
	}
	invited, err := client.Invite(ctx, wire.PersonRequest{Name: name, Role: "operator"})
	if err != nil {
		return err
	}
	text := invitation.Invitation{Secret: secret.Of(invited.Invitation), TeamPin: pin}.Format()
	if err := (secretOutput{file}).write(c, text.Reveal()); err != nil {
		return err
	}
	if !c.WantsJSON() {
		c.Notef("%s is invited to the plane as an operator, until %s.", name, invited.ExpiresAt)
	}
	return nil
}
