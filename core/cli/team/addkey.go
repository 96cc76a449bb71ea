package team

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

type addOwnKeyOptions struct {
	keyFile    string
	invitePath string
	sync       syncOptions
}

func addOwnKeyCommand(b installenv.Build) *command.Command {
	opts := new(addOwnKeyOptions)
	return &command.Command{
		Name:      "add-key",
		ArgsUsage: "FILE",
		Summary:   "add the public key of your new workstation",
		Help: `Run this on a workstation that you already use. fleet adds the key to the team's directory, your
account at the plane, and the signers of all machines. Then, on the new workstation, run the
command that fleet prints. It needs the --invite file, or a checkout if the team uses git. You
can also add a key that you already use. You do not have to be an administrator.

The exit codes are the same as for fleet team sync.`,
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.keyFile},
		Flags: command.JSONFlags(true).With(
			command.String(&opts.invitePath, "invite", "", "write an invitation for the new workstation to the new private `FILE`"),
			keyring.SignKeyFlag(&opts.sync.OrderOptions.SignKeyFile),
		),
		Run: factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *addOwnKeyOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	key, err := readOneKey(c.Call, opts.keyFile)
	if err != nil {
		return err
	}

	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	if err := checkWorkstationInvite(p.Team(), opts.invitePath); err != nil {
		return err
	}
	if err := addKeyAtPlane(ctx, c, key); err != nil {
		return err
	}
	if err := team.AddOwnKey(ctx, factory.TeamDeps(c, p, opts.sync.OrderOptions.SignKeyFile), key); err != nil {
		return err
	}

	syncErr := opts.sync.RunOnAll(ctx, e, p)
	if err := opts.inviteWorkstation(ctx, c, p, key); err != nil {
		return err
	}

	if !c.WantsJSON() {
		if holder, _ := p.Team().KeyHolder(key.Fingerprint); holder != nil && holder.Admin {
			c.Notef("The new key cannot add or remove members yet. To allow that, run: fleet team add %s", command.Quote(holder.Name, "--key", opts.keyFile))
		}
	}

	return syncErr
}

func readOneKey(c *command.Call, file string) (wire.Signer, error) {
	keys, err := keyring.ReadPublicKeys(c, "FILE", file)
	if err != nil {
		return wire.Signer{}, err
	}
	if len(keys) != 1 || keys[0].Kind() != wire.SignerFull {
		return wire.Signer{}, fault.Usagef("%s must contain one public key without options", file)
	}
	return keys[0], nil
}

// checkWorkstationInvite validates --invite for a member's additional workstation.
func checkWorkstationInvite(v *teamdir.View, path string) error {
	switch {
	case path == "":
		return nil
	case !v.Mode().InDepot():
		return fault.Usagef("--invite requires a team whose directory is stored in the depot").
			WithSteps(remedy.Fix("omit it, and check out the directory on the new workstation"))
	}
	return checkInvitePath(path)
}

// inviteWorkstation writes the invitation if --invite was given, and tells the user what to run on the new workstation.
func (opts *addOwnKeyOptions) inviteWorkstation(ctx context.Context, c *factory.Call, p *localstate.Plane, key wire.Signer) error {
	switch v := p.Team(); {
	case opts.invitePath != "":
		file := &invitationFile{path: opts.invitePath, member: v.SignerName(key.Fingerprint),
			invitedKeys: []wire.Signer{key}, signKey: opts.sync.OrderOptions.SignKeyFile}
		if err := file.recordAndWrite(ctx, c, p, secret.Text{}); err != nil {
			return err
		}
		file.printInstructions(c.Call)
	case c.WantsJSON():
	case v.Mode().InDepot():
		c.Notef("The new workstation needs an invitation: %s", c.RerunCommand(command.WithFlagValue("invite", team.UnusedInviteFileName("laptop"))))
	default:
		c.Notef("Commit the directory. On the new workstation, run this in a checkout:\n  fleet team use . %s", v.TrustAnchorFlag())
	}

	return nil
}

// addKeyAtPlane adds a key to the user's account, unless it is there already.
func addKeyAtPlane(ctx context.Context, c *factory.Call, key wire.Signer) error {
	p, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}
	me, err := client.Person(ctx, p.Login().Person())
	if err != nil || slices.ContainsFunc(me.Keys, func(k wire.PersonKey) bool { return k.Fingerprint == key.Fingerprint }) {
		return err
	}
	_, err = client.AddPersonKey(ctx, p.Login().Person(), key.PublicKey)
	return err
}
