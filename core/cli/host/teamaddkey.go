package host

import (
	"cmp"
	"context"
	"slices"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/directory"
)

type teamAddKeyOptions struct {
	file string
	sync teamSyncOptions
}

func teamAddKeyCommand(b Build) *command.Command {
	opts := new(teamAddKeyOptions)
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
		Flags:      command.JSONFlags(true).With(signKeyFlag(&opts.sync.orOrder.signKey)),
		Run:        withEnv(b, opts.run),
	}
}

func (opts *teamAddKeyOptions) run(ctx context.Context, e *env, c *command.Call) error {
	keys, err := readKeyFile(c, "FILE", opts.file)
	if err != nil {
		return err
	}
	if len(keys) != 1 || keys[0].Kind() != wire.SignerFull {
		return fault.Usagef("%s must contain one public key without options", opts.file)
	}
	p, err := planeWithTeam(c)
	if err != nil {
		return err
	}
	if err := addKeyAtPlane(ctx, c, keys[0]); err != nil {
		return err
	}
	if err := opts.addToDirectory(ctx, e, p, keys[0]); err != nil {
		return err
	}
	syncErr := opts.sync.syncAll(ctx, e, p)
	if !c.WantsJSON() {
		c.Notef("Commit the directory. On the new computer, check it out as DIR, and run:\n  fleet team use DIR --team-admin %s", p.Team().ListSigner)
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

func (opts *teamAddKeyOptions) addToDirectory(ctx context.Context, e *env, p *operator.Plane, key wire.Signer) error {
	editor, err := e.editTeam(ctx, p, opts.sync.orOrder.signKey)
	if err != nil {
		return err
	}
	defer editor.close()
	v := &editor.Accepted.View
	name := editor.me.Name
	line := directory.KeyLine(key, name)
	switch holder, _ := v.Holder(key.Fingerprint); {
	case holder != nil && holder.Name == name:
		return nil
	case holder != nil:
		return fault.New(fault.Refused, wire.CodeConflict, "the key %s belongs to %s", key.Fingerprint, holder.Name)
	case v.List.IsFormer(key.Fingerprint):
		return fault.New(fault.Refused, wire.CodeConflict, "an administrator has removed the key %s from the team", key.Fingerprint).
			WithHint("create a new key with ssh-keygen -t ed25519")
	case editor.requireAdmin() == nil: // the new computer can then sign lists too
		list := v.List.Clone()
		list.Member(name).Keys = append(list.Member(name).Keys, line)
		return editor.replaceList(ctx, list, true)
	}
	return cmp.Or(editor.Add(name, team.KindKey, line), editor.reread(ctx))
}
