package team

import (
	"context"
	"reflect"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/team"
)

type addOptions struct {
	team.Addition
	keyFile   string
	narrowing signerfile.Narrowing
	signKey   string
}

func addCommand() *command.Command {
	opts := new(addOptions)
	return &command.Command{
		Name:    "add",
		Args:    "NAME",
		Summary: "add a member or a key to the team's list, as an administrator",
		Help: `Get the public key from the person, and not from the plane. Use the name that the person has at the
plane. Machines accept the key after fleet team sync. The plane needs its own invitation: fleet
person add NAME --role operator.

For a CI job, limit the key with --allow, as in fleet help signers add. Such a key cannot change
the directory. For a member, --admin and --admin=false change the role.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.Name},
		Flags: command.JSONFlags(false).With(
			command.String(&opts.keyFile, "key", "", "`FILE` with the public keys of the member"),
			command.Bool(&opts.Admin, "admin", "let the member sign the list of members").SetAnywhere(&opts.AdminSet),
			keyring.Flag(&opts.signKey),
		).With(opts.narrowing.Flags()...),
		Run: opts.run,
	}
}

func (opts *addOptions) run(ctx context.Context, c *command.Call) error {
	keys, err := opts.keys(c)
	if err != nil {
		return err
	}
	p, err := team.Plane(c)
	if err != nil {
		return err
	}
	editor, err := team.Edit(ctx, c, p, opts.signKey)
	if err != nil {
		return err
	}
	defer editor.Close()
	if err := editor.RequireAdmin(); err != nil {
		return err
	}
	list, err := opts.NextList(&editor.Accepted.View, keys)
	if err != nil {
		return err
	}
	if reflect.DeepEqual(list, editor.Accepted.View.List) {
		return printTeam(c, p, "The list already says that.")
	}
	next := "Commit the directory, and give the machines the new list: fleet team sync"
	if slices.ContainsFunc(editor.Accepted.View.List.Former, func(f teamlist.Former) bool { return f.Name == opts.Name }) && editor.Accepted.View.List.Member(opts.Name) == nil {
		next += "\nIf the plane has locked " + opts.Name + ", run: fleet person unlock " + opts.Name
	}
	if err := editor.ReplaceList(ctx, list, true); err != nil {
		return err
	}
	return printTeam(c, p, next)
}

func (opts *addOptions) keys(c *command.Call) ([]wire.Signer, error) {
	if err := wire.CheckName(opts.Name); err != nil {
		return nil, fault.Usagef("%q: %s", opts.Name, err)
	}
	if opts.keyFile == "" {
		if !opts.AdminSet || c.FirstGiven(opts.narrowing.Flags()) != "" {
			return nil, fault.Usagef("--key is missing").WithHint("ask %s for a public key, such as ~/.ssh/id_ed25519.pub", opts.Name)
		}
		return nil, nil
	}
	keys, err := keyring.ReadKeyFile(c, "--key", opts.keyFile)
	if err != nil {
		return nil, err
	}
	return opts.narrowing.Apply(keys, time.Now())
}
