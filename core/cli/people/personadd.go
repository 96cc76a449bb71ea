package people

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/team"
)

type personAddOptions struct {
	name               string
	role               string
	roleSet            bool
	invitationLifetime time.Duration
	invitationOutput   secretOutput
}

func personAddCommand() *command.Command {
	var opts personAddOptions
	return command.WithJSONDone(&command.Command{
		Name:           "add",
		ArgsUsage:      "NAME",
		Summary:        "invite a user",
		Help:           "fleet writes the invitation to --out. For an existing user, the invitation adds a key and can raise their role. To lower a role, use fleet person role.",
		UsageErrorHint: "this command only creates a login; to give a colleague access to the machines, see: fleet help team add",
		Flags: command.Flags{
			command.String(&opts.role, "role", "member", "`ROLE`: member, operator or owner").TrackSet(&opts.roleSet),
			command.Duration(&opts.invitationLifetime, "expires", 0, "the invitation expires after `D`"),
			opts.invitationOutput.flag(),
		},
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.name},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runPersonAdd(ctx, c, opts) }),
	})
}

func (o personAddOptions) check(c *command.Call) error {
	switch {
	case wire.CheckName(o.name) != nil:
		return fault.Usagef("%q: %s", o.name, wire.ErrName)
	case !wire.IsAssignableRole(o.role):
		return fault.Usagef("--role must be member, operator or owner, not %q", o.role)
	}
	return o.invitationOutput.check(c)
}

func runPersonAdd(ctx context.Context, c *factory.Call, opts personAddOptions) error {
	if err := opts.check(c.Call); err != nil {
		return err
	}
	plane, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	role, err := opts.roleAfterInvitation(ctx, client)
	if err != nil {
		return err
	}

	invited, err := client.Invite(ctx, wire.PersonRequest{Name: opts.name, Role: opts.role, InvitationExpiresS: opts.invitationLifetime.Seconds()})
	if err != nil {
		return err
	}

	if err := opts.invitationOutput.write(c.Call, invited.InvitationSecret); err != nil {
		return err
	}

	c.Notef("%[1]s is invited as %[2]s. The invitation expires at %[3]s. To log in, %[1]s runs:", invited.Name, role, invited.ExpiresAt.DisplayLocal())
	c.Notef("  fleet login %s%s --invite-file %s", command.Quote(plane.URL()), formatCAPinFlag(plane.RootsPEM()), command.Quote(opts.invitationOutput.path))
	if v := plane.Team(); v.Mode().InDepot() {
		c.Notef("This does not grant access to the team's machines. To grant it, run: fleet team add %s --key FILE --invite %s",
			invited.Name, team.UnusedInviteFileName(invited.Name))
	} else if v != nil {
		c.Notef("and then, in a checkout of the team's directory:\n  fleet team use . %s", v.TrustAnchorFlag())
		if v.MemberList.Member(invited.Name) == nil {
			c.Notef("%[1]s is not in the team yet. With %[1]s's public key in FILE, run: fleet team add %[1]s --key FILE", invited.Name)
		}
	}

	return nil
}

// roleAfterInvitation returns the role that the user has after using the invitation. An invitation never lowers a role,
// so it is an error if --role asks for that.
func (o personAddOptions) roleAfterInvitation(ctx context.Context, client *planeclient.Client) (string, error) {
	person, err := client.Person(ctx, o.name)
	switch {
	case err != nil && fault.Of(err).ExitStatus == fault.NotFound:
		return o.role, nil
	case err != nil:
		return "", err
	case !wire.Outranks(person.Role, o.role):
		return o.role, nil
	case o.roleSet:
		return "", fault.New(fault.Refused, wire.CodeConflict, "%s has the role %s, and an invitation cannot lower it", o.name, person.Role).
			WithHint("fleet person role %s", command.Quote(o.name, o.role))
	}

	return person.Role, nil
}

// formatCAPinFlag returns the --ca-pin flag that a user needs for their first login to this plane. It returns "" if
// the plane has a publicly trusted certificate.
func formatCAPinFlag(rootsPEM string) string {
	block, _ := pem.Decode([]byte(rootsPEM))
	if block == nil {
		return ""
	}
	root, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return ""
	}
	return fmt.Sprintf(" --ca-pin sha256:%x", sha256.Sum256(root.RawSubjectPublicKeyInfo))
}
