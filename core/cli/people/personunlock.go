package people

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/team"
)

type personUnlockOptions struct {
	name             string
	removeKeysSince  string   // in the format of planeops.ParseSince
	keepFingerprints []string // fingerprints
}

func personUnlockCommand() *command.Command {
	var opts personUnlockOptions
	return &command.Command{
		Name:      "unlock",
		ArgsUsage: "NAME",
		Summary:   "let a locked user log in again",
		Help: `The user keeps all their keys, and fleet lists them. If an attacker may have added keys, pass
--since with the time of the compromise. fleet then removes the keys added after that time
before it unlocks the user. Use --keep to keep specific keys anyway.

--since also works for a user who is not locked. In that case it also revokes tokens created
after that time, and their pending invitations.`,
		Flags: command.JSONFlags(false).With(
			command.String(&opts.removeKeysSince, "since", "", "remove keys added since `TIME`: 2d, or 2026-01-31T08:00:00Z"),
			command.Strings(&opts.keepFingerprints, "keep", "with --since, keep the key with this `FINGERPRINT`; may be given more than once"),
		),
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.name},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runPersonUnlock(ctx, c, opts) }),
	}
}

// checkAndParseSince validates the options. It returns the time that --since names, or the zero time without that flag.
func (o personUnlockOptions) checkAndParseSince(now time.Time) (since time.Time, err error) {
	if err := checkName(o.name); err != nil {
		return since, err
	}

	since, err = planeops.ParseSince(o.removeKeysSince, now)
	switch {
	case err != nil:
		return since, err
	case len(o.keepFingerprints) > 0 && since.IsZero():
		return since, fault.Usagef("--keep needs --since")
	}

	for _, fingerprint := range o.keepFingerprints {
		if err := checkFingerprint(fingerprint, o.name); err != nil {
			return since, err
		}
	}

	return since, nil
}

func runPersonUnlock(ctx context.Context, c *factory.Call, opts personUnlockOptions) error {
	since, err := opts.checkAndParseSince(time.Now())
	if err != nil {
		return err
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	before, err := client.Person(ctx, opts.name)
	if err != nil {
		return planeops.ExplainUnknownPerson(ctx, client, opts.name, err)
	}
	change, err := unlockPerson(ctx, client, opts.name, since, opts.keepFingerprints)
	if err != nil {
		return planeops.ExplainUnknownPerson(ctx, client, opts.name, err)
	}
	if err := printPersonChange(c.Call, change); err != nil {
		return err
	}
	if !c.WantsJSON() {
		printKeysAfterUnlock(c.Call, opts.name, before, change.RemovedKeys)
	}
	return nil
}

// unlockPerson unlocks a user. Unless "since" is zero, the plane first removes the keys that were added after it.
func unlockPerson(ctx context.Context, client *planeclient.Client, name string, since time.Time, keep []string) (wire.PersonChanged, error) {
	if since.IsZero() {
		return client.UnlockPerson(ctx, name)
	}
	return client.UnlockAndRemoveNewKeys(ctx, name, since, keep)
}

// suspiciousKeyWindow is the length of the period before an account was locked in which new keys count as suspicious. fleet
// warns about such keys, because an attacker may have added them.
const suspiciousKeyWindow = 24 * time.Hour

// printKeysAfterUnlock lists a user's remaining SSH keys after their account is unlocked. It also prints a removal
// command for each key that was added shortly before the account was locked.
func printKeysAfterUnlock(c *command.Call, name string, p wire.Person, removed []string) {
	left := slices.DeleteFunc(slices.Clone(p.Keys), func(k wire.PersonKey) bool { return slices.Contains(removed, k.Fingerprint) })
	if len(left) == 0 {
		c.Notef("%s has no keys left; invite them again: fleet person add %s --out %s", name, name, team.UnusedInviteFileName(name))
		return
	}

	c.Notef("keys of %s:", name)
	var late []string
	for _, k := range left {
		c.Notef("  %s %s, added at %s", k.Type, k.Fingerprint, k.AddedAt.DisplayLocal())
		if p.LockedAt != nil && k.AddedAt.After(p.LockedAt.Add(-suspiciousKeyWindow)) && len(removed) == 0 {
			late = append(late, k.Fingerprint)
		}
	}

	if len(late) == 0 {
		return
	}

	c.Notef("the following keys were added less than a day before the lock; remove any that %s did not add:", name)
	for _, fp := range late {
		c.Notef("  fleet person key rm %s %s", name, command.Quote(fp))
	}
}
