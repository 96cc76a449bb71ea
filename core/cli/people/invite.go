package people

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/secret"
)

// WriteInvitation writes an invitation into a new private file.
func WriteInvitation(c *command.Call, file string, invited invitation.Invitation) error {
	if invited.PlaneSecret.Empty() { // the plane already knows the key, so the first line is only a placeholder
		invited.PlaneSecret = secret.New("fi_")
	}
	return secretOutput{file}.write(c, invited.Format().Reveal())
}
