package host

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/directory"
)

type teamAddOptions struct {
	name      string
	keyFile   string
	admin     bool
	adminSet  bool
	narrowing signerfile.Narrowing
	signKey   string
}

func teamAddCommand(b Build) *command.Command {
	opts := new(teamAddOptions)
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
		Positional: []*string{&opts.name},
		Flags: command.JSONFlags(false).With(
			command.String(&opts.keyFile, "key", "", "`FILE` with the public keys of the member"),
			command.Bool(&opts.admin, "admin", "let the member sign the list of members").WasSet(&opts.adminSet),
			signKeyFlag(&opts.signKey),
		).With(opts.narrowing.Flags()...),
		Run: withEnv(b, opts.run),
	}
}

func (opts *teamAddOptions) run(ctx context.Context, e *env, c *command.Call) error {
	keys, err := opts.keys(c)
	if err != nil {
		return err
	}
	p, err := planeWithTeam(c)
	if err != nil {
		return err
	}
	editor, err := e.editTeam(ctx, p, opts.signKey)
	if err != nil {
		return err
	}
	defer editor.close()
	if err := editor.requireAdmin(); err != nil {
		return err
	}
	list, err := opts.nextList(&editor.Accepted.View, keys)
	if err != nil {
		return err
	}
	if reflect.DeepEqual(list, editor.Accepted.View.List) {
		return printTeam(c, p, "The list already says that.")
	}
	next := "Commit the directory, and give the machines the new list: fleet team sync"
	if slices.ContainsFunc(editor.Accepted.View.List.Former, func(f team.Former) bool { return f.Name == opts.name }) && editor.Accepted.View.List.Member(opts.name) == nil {
		next += "\nIf the plane has locked " + opts.name + ", run: fleet person unlock " + opts.name
	}
	if err := editor.replaceList(ctx, list, true); err != nil {
		return err
	}
	return printTeam(c, p, next)
}

func (opts *teamAddOptions) keys(c *command.Call) ([]wire.Signer, error) {
	if err := wire.CheckName(opts.name); err != nil {
		return nil, fault.Usagef("%q: %s", opts.name, err)
	}
	if opts.keyFile == "" {
		if !opts.adminSet || c.FirstGiven(opts.narrowing.Flags()) != "" {
			return nil, fault.Usagef("--key is missing").WithHint("ask %s for a public key, such as ~/.ssh/id_ed25519.pub", opts.name)
		}
		return nil, nil
	}
	keys, err := readKeyFile(c, "--key", opts.keyFile)
	if err != nil {
		return nil, err
	}
	return opts.narrowing.Apply(keys, time.Now())
}

func (opts *teamAddOptions) nextList(v *team.View, keys []wire.Signer) (team.List, error) {
	list := v.List.Clone()
	if list.Member(opts.name) == nil {
		if len(keys) == 0 {
			return list, noMember(opts.name)
		}
		list.Members = append(list.Members, team.Member{Name: opts.name})
	}
	member := list.Member(opts.name)
	if opts.adminSet {
		member.Admin = opts.admin
	}
	for _, key := range keys {
		if holder, _ := v.Holder(key.Fingerprint); holder != nil && holder.Name != opts.name {
			return list, fault.New(fault.Refused, wire.CodeConflict, "the key %s belongs to %s", key.Fingerprint, holder.Name)
		}
		if list.IsFormer(key.Fingerprint) && !slices.Contains(list.Returned, key.Fingerprint) {
			list.Returned = append(list.Returned, key.Fingerprint)
		}
		list.Former = slices.DeleteFunc(list.Former, func(f team.Former) bool { return f.Fingerprint == key.Fingerprint })
		line := directory.KeyLine(key, opts.name)
		if i := slices.IndexFunc(member.Keys, isLineOf(key.Fingerprint)); i >= 0 {
			member.Keys[i] = line
		} else {
			member.Keys = append(member.Keys, line)
		}
	}
	return list, nil
}

// isLineOf returns a function that reports whether a line has the key with this fingerprint.
func isLineOf(fingerprint string) func(line string) bool {
	return func(line string) bool {
		key, _ := directory.ParseKey(line)
		return key.Fingerprint == fingerprint
	}
}

func noMember(name string) error {
	return fault.New(fault.NotFound, wire.CodeNotFound, "the team has no member %q", name).WithHint("fleet team status lists the members")
}

// replaceList writes the next list. The entries whose signer may not sign any more would stop counting, so the editor
// signs them again if "adopt" is true. It names them in either case.
func (t *teamEditor) replaceList(ctx context.Context, list team.List, adopt bool) error {
	change, err := t.Prepare(list)
	if err != nil {
		return fault.New(fault.Refused, "team_invalid", "cannot change the list: %w", err)
	}
	if !change.Keeps(t.fingerprint) {
		return fault.New(fault.Refused, wire.CodeConflict, "you cannot remove or limit the key that you sign with").
			WithHint("ask another administrator, or sign with another key of yours: --sign-key FILE")
	}
	if s := t.Accepted.Settings; !adopt && s != nil && !change.Keeps(s.Signer) { // this computer's settings replace them
		if err := t.plane.NoteForTeam(operator.TeamChange{Kind: operator.ChangePlane}, depotChange); err != nil {
			return err
		}
	}
	if err := change.Write(adopt); err != nil {
		return err
	}
	var names []string
	for _, m := range change.Orphans {
		if !m.Deleted && (adopt || m.Link != nil && change.Distrusted(m).Link == nil) {
			names = append(names, m.Label())
		}
	}
	switch {
	case len(names) == 0 || t.call.WantsJSON():
	case adopt:
		t.call.Notef("you now vouch for the entries that the key had signed: %s", strings.Join(names, ", "))
	default:
		t.call.Notef("dropped the links and pins that the key had chosen; add each again with fleet trust and fleet host link: %s", strings.Join(names, ", "))
	}
	return t.reread(ctx)
}
