package host

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
)

type teamRemoveOptions struct {
	name        string
	fingerprint string
	distrust    bool
	sync        teamSyncOptions
}

func teamRemoveCommand(b Build) *command.Command {
	opts := new(teamRemoveOptions)
	return &command.Command{
		Name:    "rm",
		Args:    "NAME",
		Summary: "remove a member or a key everywhere, as an administrator",
		Help: `fleet removes the member from the list, locks the person at the plane, and runs fleet team sync on
all machines. With --key, it removes only that key, and the keys that were added with it. If one
step fails, fleet does the others, and you can run the command again.

fleet names the entries that the member had signed, and signs them with your key. With --distrust,
it drops the links and pins that the member had chosen.

SSH connections that are open stay open. fleet prints the command that ends them.

The exit code is 0 if no machine accepts the keys any more, and 8 if some machines have not said so
yet. fleet and fleet team status name those machines until there are none.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.name},
		Flags: command.JSONFlags(true).With(
			command.String(&opts.fingerprint, "key", "", "remove only the key with this `FINGERPRINT`"),
			command.Bool(&opts.distrust, "distrust", "drop the links and pins that the keys have chosen"),
			opts.sync.authorizedKeysFlag(),
			signKeyFlag(&opts.sync.orOrder.signKey),
		),
		Run: withEnv(b, opts.run),
	}
}

func (opts *teamRemoveOptions) run(ctx context.Context, e *env, c *command.Call) error {
	if opts.fingerprint != "" {
		if err := hostkey.CheckFingerprint(opts.fingerprint); err != nil {
			return fault.Usagef("--key: %s", err)
		}
		opts.fingerprint = strings.TrimSuffix(opts.fingerprint, "=")
	}
	p, err := planeWithTeam(c)
	if err != nil {
		return err
	}
	if err := opts.removeFromList(ctx, e, p); err != nil {
		return err
	}
	planeErr := opts.removeAtPlane(ctx, c, p.Team())
	syncErr := opts.sync.syncAll(ctx, e, p)
	if ctx.Err() != nil {
		return syncErr
	}
	remaining, reportErr := opts.awaitReports(ctx, c, p, syncErr == nil)
	if !c.WantsJSON() {
		printFormerKeys(c.Stderr, remaining)
		opts.noteLeft(c, p.Team())
	}
	switch {
	case planeErr != nil:
		return fmt.Errorf("the removal is not complete, so run this command again: the plane may still accept %s: %w", opts.name, planeErr)
	case syncErr == nil && len(remaining) > 0:
		return &command.Exit{Status: fault.NotYet}
	}
	return cmp.Or(syncErr, reportErr)
}

// removeFromList does nothing if an earlier run has removed the member or the key.
func (opts *teamRemoveOptions) removeFromList(ctx context.Context, e *env, p *operator.Plane) error {
	editor, err := e.editTeam(ctx, p, opts.sync.orOrder.signKey)
	if err != nil {
		return err
	}
	defer editor.close()
	if err := editor.requireAdmin(); err != nil {
		return err
	}
	v := &editor.Accepted.View
	keys := opts.keys(v)
	switch {
	case len(keys) > 0:
	case len(opts.formerKeys(v)) > 0:
		return nil
	case opts.fingerprint != "":
		return fault.New(fault.NotFound, wire.CodeNotFound, "%s has no key %s", opts.name, opts.fingerprint).WithHint("fleet team status lists the keys")
	default:
		return noMember(opts.name)
	}
	list := v.List.Clone()
	member := list.Member(opts.name)
	list.Returned = slices.DeleteFunc(list.Returned, func(fingerprint string) bool { return slices.Contains(keys, fingerprint) })
	for _, fingerprint := range keys {
		member.Keys = slices.DeleteFunc(member.Keys, isLineOf(fingerprint))
		list.Former = append(list.Former, team.Former{Name: opts.name, Fingerprint: fingerprint, At: time.Now().UTC().Truncate(time.Millisecond)})
	}
	list.Members = slices.DeleteFunc(list.Members, func(m team.Member) bool { return len(m.Keys) == 0 })
	if opts.fingerprint != "" && list.Member(opts.name) == nil {
		return fault.New(fault.Refused, wire.CodeConflict, "%s would have no key left", opts.name).
			WithHint("first add the key that stays, with fleet team add %[1]s --key FILE, or remove the member: fleet team rm %[1]s", opts.name)
	}
	if err := editor.replaceList(ctx, list, !opts.distrust); err != nil {
		return err
	}
	if !e.call.WantsJSON() {
		e.call.Notef("list %d removes these keys of %s: %s", list.Number+1, opts.name, strings.Join(keys, ", "))
	}
	return nil
}

// keys returns the fingerprints to remove. A key that was added with a removed key goes too, because a thief may have
// added it.
func (opts *teamRemoveOptions) keys(v *team.View) (keys []string) {
	for _, person := range v.People {
		for _, key := range person.Keys {
			chosen := opts.fingerprint == "" || key.Fingerprint == opts.fingerprint || slices.Contains(keys, key.AddedWith)
			if person.Name == opts.name && chosen {
				keys = append(keys, key.Fingerprint)
			}
		}
	}
	return keys
}

// formerKeys returns the removed keys of the member. With --key, there are none unless that key is among them.
func (opts *teamRemoveOptions) formerKeys(v *team.View) (keys []string) {
	for _, f := range v.List.Former {
		if f.Name == opts.name {
			keys = append(keys, f.Fingerprint)
		}
	}
	if opts.fingerprint != "" && !slices.Contains(keys, opts.fingerprint) {
		return nil
	}
	return keys
}

// removeAtPlane locks the person, or removes the keys. It finds the person by name and by key, because the names in the
// team and at the plane can differ.
func (opts *teamRemoveOptions) removeAtPlane(ctx context.Context, c *command.Call, v *team.View) error {
	client, err := ask.Connect(c)
	if err != nil {
		return err
	}
	defer client.Close()
	persons, err := client.Persons(ctx)
	if err != nil {
		return err
	}
	if opts.fingerprint == "" && !slices.ContainsFunc(persons.Persons, func(p wire.Person) bool { return p.Name == opts.name }) {
		c.Notef("the plane has no person %s; if it is a job with a token, end that too: fleet token ls", opts.name)
	}
	former := opts.formerKeys(v)
	for _, person := range persons.Persons {
		if opts.fingerprint == "" && person.Name == opts.name {
			if _, err := client.LockPerson(ctx, person.Name); err != nil {
				return fault.Of(err).WithHint("as an owner of the plane, run: fleet person lock %s", opts.name)
			}
			c.Notef("locked %s at the plane", person.Name)
			continue
		}
		for _, key := range person.Keys {
			if !slices.Contains(former, key.Fingerprint) {
				continue
			}
			if _, err := client.RemoveKey(ctx, person.Name, key.Fingerprint); err != nil {
				return err
			}
			c.Notef("removed the key %s of %s at the plane", key.Fingerprint, person.Name)
		}
	}
	return nil
}

// reportsWithin is how long fleet waits for the reports of machines that have just changed their signers.
const reportsWithin = 20 * time.Second

// awaitReports returns where the removed keys are still accepted. It waits only if every machine has the list.
func (opts *teamRemoveOptions) awaitReports(ctx context.Context, c *command.Call, p *operator.Plane, wait bool) ([]ask.FormerKey, error) {
	end := time.Now().Add(reportsWithin)
	for {
		all, err := formerKeys(ctx, c, p)
		remaining := slices.DeleteFunc(all, func(key ask.FormerKey) bool { return key.Person != opts.name })
		if err != nil || len(remaining) == 0 || !wait || time.Now().After(end) || !pause(ctx, 500*time.Millisecond) {
			return remaining, err
		}
	}
}

// disconnectScript ends the account's SSH connections. Only the process of a connection has "@" in its title. fleet's
// sessions survive that.
const disconnectScript = `pkill -u "$(id -u)" -f "^sshd(-session)?: .*@"; [ $? -le 1 ]`

func (opts *teamRemoveOptions) noteLeft(c *command.Call, v *team.View) {
	c.Notef("Commit the directory. SSH connections that are open stay open, also %s's. This ends everybody's:", opts.name)
	c.Notef("  fleet run --all -- sh -c %s", command.Quote(disconnectScript))
	if v.Settings != nil && v.Settings.Depot != nil && v.Settings.Depot.Bucket != "" {
		c.Notef("End %s's credentials for the bucket %s yourself.", opts.name, v.Settings.Depot.Bucket)
	}
}
