package team

import (
	"context"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/ask"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/teamcall"
)

type addKeyOptions struct {
	file string
	sync syncOptions
}

func addKeyCommand(b env.Build) *command.Command {
	opts := new(addKeyOptions)
	return &command.Command{
		Name:    "add-key",
		Args:    "FILE",
		Summary: "add the public key of your new computer",
		Help: `Run this on a computer that you already use. fleet adds the key to the team's directory, to your
account at the plane, and to the signers of all machines. Commit the directory, and run the
command that fleet prints on the new computer. You need not be an administrator.

The exit code is that of fleet team sync.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.file},
		Flags:      command.JSONFlags(true).With(keyring.Flag(&opts.sync.OrOrder.SignKey)),
		Run:        env.With(b, opts.run),
	}
}

func (opts *addKeyOptions) run(ctx context.Context, e *env.Env, c *command.Call) error {
	keys, err := keyring.ReadKeyFile(c, "FILE", opts.file)
	if err != nil {
		return err
	}
	if len(keys) != 1 || keys[0].Kind() != wire.SignerFull {
		return fault.Usagef("%s must contain one public key without options", opts.file)
	}
	p, err := teamcall.Plane(c)
	if err != nil {
		return err
	}
	if err := addKeyAtPlane(ctx, c, keys[0]); err != nil {
		return err
	}
	if err := team.AddOwnKey(ctx, teamcall.Session(c, p, opts.sync.OrOrder.SignKey), keys[0]); err != nil {
		return err
	}
	syncErr := opts.sync.RunOnAll(ctx, e, p)
	if !c.WantsJSON() {
		c.Notef("Commit the directory. On the new computer, check it out as DIR, and run:\n  fleet team use DIR %s", p.Team().Confirmation())
		if holder, _ := p.Team().Holder(keys[0].Fingerprint); p.Team().Chained() && holder != nil && holder.Admin {
			c.Notef("An added key signs no list of members. To allow that, run: fleet team add %s", command.Quote(holder.Name, "--key", opts.file))
		}
	}
	return syncErr
}

// addKeyAtPlane adds a key to the person's account, unless it is there already.
func addKeyAtPlane(ctx context.Context, c *command.Call, key wire.Signer) error {
	p, client, err := ask.ConnectPlane(c)
	if err != nil {
		return err
	}
	defer client.Close()
	me, err := client.Person(ctx, p.Person())
	if err != nil || slices.ContainsFunc(me.Keys, func(k wire.PersonKey) bool { return k.Fingerprint == key.Fingerprint }) {
		return err
	}
	_, err = client.AddKey(ctx, p.Person(), key.Key)
	return err
}
