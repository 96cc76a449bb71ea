package team

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

type addKeyOptions struct {
	file   string
	invite string
	sync   syncOptions
}

func addKeyCommand(b installenv.Build) *command.Command {
	opts := new(addKeyOptions)
	return &command.Command{
		Name:    "add-key",
		Args:    "FILE",
		Summary: "add the public key of your new computer",
		Help: `Run this on a computer that you already use. fleet adds the key to the team's directory, to your
account at the plane, and to the signers of all machines. Run the command that fleet prints on the
new computer. It needs the file of --invite, or a checkout in a team with git. The key can also be
one that you already use. You need not be an administrator.

The exit code is that of fleet team sync.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.file},
		Flags: command.JSONFlags(true).With(
			command.String(&opts.invite, "invite", "", "write an invitation for the new computer to the new private `FILE`"),
			keyring.Flag(&opts.sync.OrOrder.SignKey),
		),
		Run: factory.Run(installenv.With(b, opts.run)),
	}
}

func (opts *addKeyOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	key, err := readOneKey(c.Call, opts.file)
	if err != nil {
		return err
	}
	p, err := teamautosave.Plane(c)
	if err != nil {
		return err
	}
	if err := checkDepotInvite(p.Team(), opts.invite); err != nil {
		return err
	}
	if err := addKeyAtPlane(ctx, c, key); err != nil {
		return err
	}
	if err := team.AddOwnKey(ctx, factory.TeamSession(c, p, opts.sync.OrOrder.SignKey), key); err != nil {
		return err
	}
	syncErr := opts.sync.RunOnAll(ctx, e, p)
	if err := opts.inviteComputer(ctx, c, p, key); err != nil {
		return err
	}
	if !c.WantsJSON() {
		if holder, _ := p.Team().Holder(key.Fingerprint); p.Team().Mode().HasChain() && holder != nil && holder.Admin {
			c.Notef("An added key signs no list of members. To allow that, run: fleet team add %s", command.Quote(holder.Name, "--key", opts.file))
		}
	}
	return syncErr
}

func readOneKey(c *command.Call, file string) (wire.Signer, error) {
	keys, err := keyring.ReadKeyFile(c, "FILE", file)
	if err != nil {
		return wire.Signer{}, err
	}
	if len(keys) != 1 || keys[0].Kind() != wire.SignerFull {
		return wire.Signer{}, fault.Usagef("%s must contain one public key without options", file)
	}
	return keys[0], nil
}

// checkDepotInvite checks the value of --invite for a member's further computer.
func checkDepotInvite(v *teamdir.View, path string) error {
	switch {
	case path == "":
		return nil
	case !v.Mode().InDepot():
		return fault.Usagef("--invite needs a team whose directory the depot keeps").WithSteps(remedy.Fix("omit it, and check the directory out on the new computer"))
	}
	return checkInvitePath(path)
}

// inviteComputer writes the invitation, if there is one, and says what the new computer runs.
func (opts *addKeyOptions) inviteComputer(ctx context.Context, c *factory.Call, p *localstate.Plane, key wire.Signer) error {
	switch v := p.Team(); {
	case opts.invite != "":
		file := &invitationFile{path: opts.invite, member: v.SignerName(key.Fingerprint), keys: []wire.Signer{key}, signKey: opts.sync.OrOrder.SignKey}
		if err := file.write(ctx, c, p, secret.Text{}); err != nil {
			return err
		}
		file.explain(c.Call)
	case c.WantsJSON():
	case v.Mode().InDepot():
		c.Notef("The new computer needs an invitation: fleet team add-key %s --invite %s", command.Quote(opts.file), team.NewInviteFile("laptop"))
	default:
		c.Notef("Commit the directory. On the new computer, run in a checkout of it:\n  fleet team use . %s", v.Confirmation())
	}
	return nil
}

// addKeyAtPlane adds a key to the person's account, unless it is there already.
func addKeyAtPlane(ctx context.Context, c *factory.Call, key wire.Signer) error {
	p, client, err := c.Factory.Connect()
	if err != nil {
		return err
	}
	me, err := client.Person(ctx, p.Login().Person())
	if err != nil || slices.ContainsFunc(me.Keys, func(k wire.PersonKey) bool { return k.Fingerprint == key.Fingerprint }) {
		return err
	}
	_, err = client.AddKey(ctx, p.Login().Person(), key.Key)
	return err
}
