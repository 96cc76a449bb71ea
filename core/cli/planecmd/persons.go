package planecmd

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/textfile"
	"fleet.example/fleet/core/wire"
)

func personCommand() *command.Command {
	return &command.Command{Name: "person", Summary: "manage the persons who can log in, and their keys",
		Help: `An owner manages all machines and persons. A member sees all machines and manages their own.
The last owner who can log in cannot be locked or removed. If all owners have lost their keys,
run planed recover-owner on the plane's host.`,
		Sub: []*command.Command{
			{Name: "add", Args: "NAME", Summary: "invite a person", Min: 1, Max: 1,
				Help: "fleet writes the invitation to --out. For an existing person, the invitation adds a key, and can change a member to an owner.",
				Flags: command.Flags{command.String(nil, "role", "member", "`ROLE`: member or owner"),
					command.Duration(nil, "expires", 0, "the invitation expires after `D`"), outFlag()},
				Run: personAdd},
			{Name: "ls", Summary: "list persons and open invitations", Flags: command.JSONFlags(false), Run: personList},
			{Name: "show", Args: "NAME", Summary: "show the keys, sessions, tokens and machines of a person", Min: 1, Max: 1, Flags: command.JSONFlags(false), Run: personShow},
			{Name: "lock", Args: "NAME", Summary: "lock a person out at once", Min: 1, Max: 1,
				Help: `The person's login sessions and tokens end, and the plane refuses their keys. Invitations that
they made or received become invalid. Their machines stay. After fleet person unlock, they
can log in again and need new tokens.`,
				Flags: command.JSONFlags(false), Run: personChange((*planeclient.Client).LockPerson)},
			unlockCommand(),
			{Name: "rm", Args: "NAME", Summary: "remove a person, or an open invitation", Min: 1, Max: 1,
				Help:  "First give the person's machines to somebody else with fleet transfer.",
				Flags: command.JSONFlags(false), Run: personChange((*planeclient.Client).RemovePerson)},
			{Name: "key", Summary: "manage SSH keys: your own or, as an owner, those of all persons", Sub: []*command.Command{
				{Name: "add", Args: "NAME FILE", Summary: "add the public key in FILE; use - for standard input", Min: 2, Max: 2,
					Flags: command.JSONFlags(false), Run: personKeyAdd},
				{Name: "ls", Args: "NAME", Summary: "list a person's keys", Min: 1, Max: 1, Flags: command.JSONFlags(false), Run: personKeyList},
				{Name: "rm", Args: "NAME FINGERPRINT", Summary: "remove a key, and end the login sessions that were started with it", Min: 2, Max: 2,
					Flags: command.JSONFlags(false), Run: personKeyRemove},
			}},
		}}
}

func personAdd(ctx context.Context, c *command.Call) error {
	switch role := c.String("role"); {
	case wire.CheckName(c.Arg(0)) != nil:
		return fault.Usagef("%q: %s", c.Arg(0), wire.ErrName)
	case role != wire.RoleOwner && role != wire.RoleMember:
		return fault.Usagef("--role must be member or owner, not %q", role)
	}
	if err := checkOut(c); err != nil {
		return err
	}
	p, client, err := ask.ConnectPlane(c)
	if err != nil {
		return err
	}
	defer client.Close()
	a, err := client.Invite(ctx, wire.PersonRequest{Name: c.Arg(0), Role: c.String("role"), ExpiresS: c.Span("expires").Seconds()})
	if err != nil {
		return err
	}
	if err := handOut(c, a.Invitation); err != nil {
		return err
	}
	c.Notef("%[1]s is invited as %[2]s. The invitation expires at %[3]s. To log in, %[1]s runs:", a.Name, a.Role, a.ExpiresAt)
	c.Notef("  fleet login %s%s --invite-file %s", p.URL(), pinFlag(p.RootsPEM()), command.Quote(c.String("out")))
	return nil
}

// personNamed validates and returns the NAME argument.
func personNamed(c *command.Call) (string, error) {
	if wire.CheckName(c.Arg(0)) != nil {
		return "", fault.Usagef("%q: %s", view.Clean(c.Arg(0)), wire.ErrName)
	}
	return c.Arg(0), nil
}

func personList(ctx context.Context, c *command.Call) error {
	return ask.OnPlane(c, func(p *planeclient.Client) error {
		all, err := p.Persons(ctx)
		return c.Show(all, err, func() error {
			if err := PersonGrid(all.Persons, time.Now()).Write(view.ScreenOf(c)); err != nil {
				return err
			}
			for _, i := range all.Invitations {
				c.Notef("%s is invited as %s by %s; the invitation expires at %s", i.Name, i.Role, i.By, i.ExpiresAt)
			}
			return nil
		})
	})
}

func PersonGrid(list []wire.Person, now time.Time) *view.Grid {
	g := &view.Grid{Head: []string{"NAME", "ROLE", "STATE", "KEYS", "SESSIONS", "TOKENS", "LAST LOGIN"}, Flex: []int{0}}
	for _, p := range list {
		state, last := view.Cell{Text: "active"}, "never"
		if p.Locked {
			state = view.Cell{Text: "locked", Shade: view.Bad}
		}
		if p.LastLogin != nil {
			last = printable.Age(now.Sub(p.LastLogin.Time)) + " ago"
		}
		g.Add(view.Cell{Text: p.Name}, view.Cell{Text: p.Role}, state, view.Cell{Text: strconv.Itoa(len(p.Keys))},
			view.Cell{Text: strconv.Itoa(p.Sessions)}, view.Cell{Text: strconv.Itoa(len(p.Tokens))}, view.Cell{Text: last})
	}
	return g
}

func personShow(ctx context.Context, c *command.Call) error {
	return onPerson(ctx, c, func(v wire.Person) error { return describePerson(c.Stdout, v) })
}

// onPerson fetches the person named by the first argument, and prints the record as JSON or with show().
func onPerson(ctx context.Context, c *command.Call, show func(wire.Person) error) error {
	name, err := personNamed(c)
	if err != nil {
		return err
	}
	return ask.OnPlane(c, func(p *planeclient.Client) error {
		v, err := p.Person(ctx, name)
		if err != nil {
			return unknownPerson(ctx, p, name, err)
		}
		return c.Show(v, err, func() error { return show(v) })
	})
}

// unknownPerson improves a "not found" error by saying whether the person does not exist or is invited but has
// never logged in. Other errors are returned unchanged.
func unknownPerson(ctx context.Context, p *planeclient.Client, name string, err error) error {
	f := fault.Of(err)
	if f.Exit != fault.NotFound {
		return err
	}
	all, lerr := p.Persons(ctx)
	if lerr != nil || slices.ContainsFunc(all.Persons, func(p wire.Person) bool { return p.Name == name }) {
		return err
	}
	if slices.ContainsFunc(all.Invitations, func(i wire.Invitation) bool { return i.Name == name }) {
		return fault.New(f.Exit, f.Code, "%s is invited but has not logged in yet", name)
	}
	return f.WithHint("fleet person ls lists the persons")
}

func describePerson(out *command.Text, p wire.Person) error {
	w, flush := out.Buffered()
	line := func(k, format string, args ...any) { w.Printf("%-12s %s\n", k+":", fmt.Sprintf(format, args...)) }
	line("name", "%s", view.Clean(p.Name))
	line("role", "%s", view.Clean(p.Role))
	if p.LockedAt != nil {
		line("locked", "at %s by %s", p.LockedAt, view.Clean(p.LockedBy))
	}
	line("since", "%s", p.CreatedAt)
	if p.LastLogin != nil {
		line("last login", "%s", p.LastLogin)
	}
	line("sessions", "%d", p.Sessions)
	if len(p.Tokens) > 0 {
		line("tokens", "%s", view.Clean(strings.Join(p.Tokens, ", ")))
	}
	if p.Machines != nil {
		line("machines", "%d", *p.Machines)
	}
	for _, k := range p.Keys {
		used := "never used"
		if k.LastUsed != nil {
			used = "last used " + k.LastUsed.String()
		}
		if k.VouchesAt != nil && time.Now().Before(k.VouchesAt.Time) {
			used += ", cannot sign changes until " + k.VouchesAt.String()
		}
		line("key", "%s %s, %s", view.Clean(k.Type), view.Clean(k.Fingerprint), used)
	}
	return flush()
}

// personChange builds the Run function for a command that modifies a person's account, such as lock or rm.
func personChange(do func(*planeclient.Client, context.Context, string) (wire.PersonChanged, error)) func(context.Context, *command.Call) error {
	return func(ctx context.Context, c *command.Call) error {
		name, err := personNamed(c)
		if err != nil {
			return err
		}
		return ask.OnPlane(c, func(p *planeclient.Client) error {
			did, err := do(p, ctx, name)
			if err != nil {
				return unknownPerson(ctx, p, name, err)
			}
			return sayChanged(c, did)
		})
	}
}

// sayChanged prints the result of a change to a person's account, including any revoked sessions, tokens and
// invitations.
func sayChanged(c *command.Call, did wire.PersonChanged) error {
	if c.WantsJSON() {
		return c.Print(did)
	}
	if _, err := c.Stdout.Printf("%s  %s\n", did.Name, strings.ReplaceAll(did.Change, "_", " ")); err != nil {
		return err
	}
	if len(did.Keys) > 0 {
		c.Notef("removed keys: %s", strings.Join(did.Keys, ", "))
	}
	if did.Sessions > 0 {
		c.Notef("ended login sessions: %d", did.Sessions)
	}
	if len(did.Tokens) > 0 {
		c.Notef("ended tokens: %s", strings.Join(did.Tokens, ", "))
	}
	if did.Invitations > 0 {
		c.Notef("revoked invitations: %d", did.Invitations)
	}
	if did.Orders > 0 {
		c.Notef("cancelled orders: %d", did.Orders)
	}
	for _, s := range did.SignerOn {
		c.Notef("%s still accepts orders signed with the key %s; to remove this signer:\n  fleet signers rm %[3]s --key %[2]s", view.MachineName(s.Name, s.Machine), s.Key, command.Quote(view.MachineName(s.Name, s.Machine)))
	}
	if did.MoreSignerOn > 0 {
		c.Notef("%d more machines still accept orders signed with this person's keys; fleet signers ls lists the keys of a machine", did.MoreSignerOn)
	}
	if did.Machines > 0 {
		c.Notef("machines that this person still owns: %d; to give them to somebody else, use fleet transfer", did.Machines)
	}
	return nil
}

// maxKey is the maximum size of a public key file, in bytes.
const maxKey = 16 << 10

func personKeyAdd(ctx context.Context, c *command.Call) error {
	name, err := personNamed(c)
	if err != nil {
		return err
	}
	in := c.Input()
	if file := c.Arg(1); file != "-" {
		f, err := textfile.Open(file)
		if err != nil {
			return fmt.Errorf("cannot read the public key: %w", err)
		}
		defer f.Close()
		in = f
	}
	b, err := io.ReadAll(io.LimitReader(in, maxKey+1))
	key := string(textfile.Decode(b))
	switch {
	case err != nil:
		return fmt.Errorf("cannot read the public key: %w", err)
	case len(b) > maxKey:
		return fault.Usagef("%s is not a public key: it is larger than %d bytes", view.Clean(c.Arg(1)), maxKey)
	case strings.Contains(key, "PRIVATE KEY"): // never send a private key to the plane
		return fault.Usagef("%s is a private key", view.Clean(c.Arg(1))).WithHint("use the public key, usually %s.pub", view.Clean(c.Arg(1)))
	}
	if !isPublicKey(key) {
		return fault.Usagef("%s is not an SSH public key", view.Clean(c.Arg(1))).WithHint("it must contain a line such as ssh-ed25519 AAAA…")
	}
	return ask.OnPlane(c, func(p *planeclient.Client) error {
		did, err := p.AddKey(ctx, name, key)
		if err != nil {
			return unknownPerson(ctx, p, name, err)
		}
		return sayChanged(c, did)
	})
}

// isPublicKey reports whether the text looks like an authorized_keys line. Full parsing is left to the plane.
func isPublicKey(text string) bool {
	words := strings.Fields(text)
	for i := 1; i < len(words); i++ {
		// The key data starts with a 4-byte length, followed by the name of the key type.
		if b, err := base64.StdEncoding.DecodeString(words[i]); err == nil && len(b) > 4 && bytes.HasPrefix(b[4:], []byte(words[i-1])) {
			return true
		}
	}
	return false
}

func personKeyList(ctx context.Context, c *command.Call) error {
	return onPerson(ctx, c, func(v wire.Person) error { return KeyGrid(v.Keys, time.Now()).Write(view.ScreenOf(c)) })
}

func KeyGrid(list []wire.PersonKey, now time.Time) *view.Grid {
	g := &view.Grid{Head: []string{"FINGERPRINT", "TYPE", "ADDED", "LAST USED"}, Flex: []int{0, 1}}
	for _, k := range list {
		used := "never"
		if k.LastUsed != nil {
			used = printable.Age(now.Sub(k.LastUsed.Time)) + " ago"
		}
		g.Add(view.Cell{Text: k.Fingerprint}, view.Cell{Text: k.Type}, view.Cell{Text: printable.Age(now.Sub(k.AddedAt.Time)) + " ago"}, view.Cell{Text: used})
	}
	return g
}

func checkFingerprint(fp, person string) error {
	if !wire.IsFingerprint(fp) {
		return fault.Usagef("%q is not a fingerprint of the form SHA256:…", view.Clean(fp)).WithHint("fleet person key ls %s lists them", person)
	}
	return nil
}

func personKeyRemove(ctx context.Context, c *command.Call) error {
	name, err := personNamed(c)
	if err != nil {
		return err
	}
	fp := c.Arg(1)
	if err := checkFingerprint(fp, name); err != nil {
		return err
	}
	return ask.OnPlane(c, func(p *planeclient.Client) error {
		did, err := p.RemoveKey(ctx, name, fp)
		if err != nil {
			return err
		}
		return sayChanged(c, did)
	})
}

func transferCommand() *command.Command {
	spec := fanout.Spec{Does: "transfer", Several: true}
	return &command.Command{Name: "transfer", Args: "MACHINE…|SELECTOR --to PERSON", Summary: "give machines to another person", Max: -1,
		Help: `The credential, name and labels of a machine stay. Its signers stay too, until the new owner
replaces them with fleet signers. A member can transfer their own machines, and an owner
can transfer all machines. The plane cancels orders that wait for a machine, unless you add
--keep-orders.`,
		Flags: append(append(command.JSONFlags(true), command.String(nil, "to", "", "`PERSON` who becomes the owner"),
			command.Bool(nil, "keep-orders", "do not cancel the waiting orders of the machines")), spec.Flags()...),
		Run: func(ctx context.Context, c *command.Call) error {
			sel, err := spec.Parse(c)
			if err != nil {
				return err
			}
			to := c.String("to")
			if wire.CheckName(to) != nil {
				if to == "" {
					return fault.Usagef("--to is missing").WithHint("usage: %s", c.Usage)
				}
				return fault.Usagef("--to %q: %s", view.Clean(to), wire.ErrName)
			}
			return ask.OnPlane(c, func(client *planeclient.Client) error {
				machines, err := sel.Machines(ctx, c, ask.FindAtPlane(client))
				if err != nil {
					return err
				}
				var links []operator.Link
				if p, err := operator.CurrentPlane(c); err == nil {
					links = ask.KnownLinks(p)
				}
				return sel.Each(ctx, c, machines, func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
					m, err := client.Transfer(ctx, o.ID, wire.TransferRequest{To: to, KeepOrders: c.Bool("keep-orders")})
					if err != nil {
						return fanout.Outcome{}, unknownPerson(ctx, client, to, err)
					}
					for _, other := range ask.Namesakes(ctx, client, links, m.ID, m.Name) {
						o.Notef("%s", other.Advice())
					}
					m.Schema = wire.SchemaMachine
					return fanout.Outcome{Document: m, Words: "belongs to " + view.Clean(m.Owner), Show: func(c *command.Call) error {
						_, err := c.Stdout.Printf("%s  %s  belongs to %s\n", o.ID, o.Name, m.Owner)
						return err
					}}, nil
				}, nil)
			})
		}}
}
