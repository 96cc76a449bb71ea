package team

import (
	"context"
	"path/filepath"

	"fleet.example/fleet/core/cli/people"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// invitationFile is the file of --invite.
type invitationFile struct {
	path, member        string
	invitedKeys         []wire.Signer // or none, for all keys of the member
	signKey             string
	replacedFingerprint string // see invitation.Invitation
	content             invitation.Invitation
}

func checkInvitePath(path string) error {
	if localstate.Exists(path) {
		return fault.Usagef("--invite must be a new file, but %q already exists", path).
			WithSteps(
				remedy.Fix("if an interrupted run wrote it, the invitation is valid; to finish that run", "team", "sync"),
				remedy.Fix("for a new invitation, choose another file"),
			)
	}
	if path == "-" || !localstate.Exists(filepath.Dir(path)) {
		return fault.Usagef("--invite must be a new file in an existing directory, not %q", path)
	}
	return nil
}

// grantLoginAndWrite gives the member a login at the plane, and then writes the invitation.
func (f *invitationFile) grantLoginAndWrite(ctx context.Context, c *factory.Call, p *localstate.Plane) error {
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}
	atPlane, err := team.GrantPlaneAccess(ctx, factory.TeamDeps(c, p, ""), client, f.member)
	if err != nil {
		return err
	}
	return f.recordAndWrite(ctx, c, p, atPlane)
}

// recordAndWrite records the invitation in the team's directory, and writes the file. "atPlane" is the plane's own invitation
// secret, or empty if the plane already knows the member's keys.
func (f *invitationFile) recordAndWrite(ctx context.Context, c *factory.Call, p *localstate.Plane, atPlane secret.Text) (err error) {
	var fingerprints []string
	for _, key := range f.invitedKeys {
		fingerprints = append(fingerprints, key.Fingerprint)
	}

	if f.content, err = team.Invite(ctx, factory.TeamDeps(c, p, f.signKey), f.member, fingerprints); err != nil {
		return err
	}
	if err := tryUploadChanges(ctx, c, p); err != nil {
		return err
	}

	f.content.PlaneSecret = atPlane
	f.content.ReplacedFingerprint = f.replacedFingerprint
	f.content.TeamPin = p.Team().Chain.CurrentListPin
	return people.WriteInvitation(c.Call, f.path, f.content)
}

// printInstructions says how the file is used.
func (f *invitationFile) printInstructions(c *command.Call) {
	name := command.Quote(filepath.Base(f.path))
	variables := factory.InviteVariable + "=" + name + " FLEET_SIGN_KEY=KEY"
	switch {
	case c.WantsJSON():
		return
	case f.content.TeamDirectory == nil:
		c.Notef("Commit and push the directory, and send %s the file. With a checkout in ./team, %[1]s runs:", f.member)
		c.Notef("  fleet team use team --invite-file %s", name)
		variables += " FLEET_TEAM=team"
	case f.content.Reusable:
		c.Notef("Send %s the file. %[1]s runs:\n  fleet login --invite-file %s", f.member, name)
	default:
		c.Notef("The file works once and expires after a week. On the new workstation, %s runs:\n  fleet login --invite-file %s", f.member, name)
	}

	if f.content.Reusable {
		c.Notef("For a job, set these variables instead:\n  %s", variables)
	}
}

// tryUploadChanges uploads pending team changes before later steps rely on them. It ignores a depot that is unreachable or
// refuses them, but fails if the member list has forked.
func tryUploadChanges(ctx context.Context, c *factory.Call, p *localstate.Plane) error {
	if err := c.Factory.UploadTeam(ctx, p); fault.CodeOf(err) != factory.CodeUnstored {
		return err
	}
	return nil
}
