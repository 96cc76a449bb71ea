package team

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/workstation/ask"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/teamcall"
)

type removeOptions struct {
	team.Removal
	Sync  syncOptions
	since string
	yes   bool
}

func removeCommand(b env.Build) *command.Command {
	opts := new(removeOptions)
	return &command.Command{
		Name:    "rm",
		Args:    "NAME",
		Summary: "remove a member or a key everywhere, as an administrator",
		Help: `fleet removes the member from the list, locks the person at the plane, and runs fleet team sync on
all machines. With --key, it removes only that key, and the keys that were added with it. If one
step fails, fleet does the others, and you can run the command again.

Without --key, fleet also withdraws the person's unused admissions. For a job, it ends the token
that has the job's name.

fleet names the entries that the member had signed, and signs them with your key. With --distrust,
it first lists each change, asks on a terminal, and drops the links and pins. For a stolen key, add
--since: fleet then drops all of the key's changes that this computer got after that time, also
deletions and changes of the list, and keeps the earlier ones.

Meetings end, but SSH connections that are open stay open. fleet prints the command that ends them.

The exit code is 0 if the plane, the depot and all machines have confirmed the removal. It is 8 while
one has not, or while a machine has a signer that the list does not explain. fleet and fleet team
status name them until there are none.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.Name},
		Flags: command.JSONFlags(true).With(
			command.String(&opts.Fingerprint, "key", "", "remove only the key with this `FINGERPRINT`"),
			command.Bool(&opts.Distrust, "distrust", "drop the links and pins that the keys have chosen"),
			command.String(&opts.since, "since", "", "with --distrust, drop all that has arrived since `TIME`: 2d, or 2026-01-31T08:00:00Z"),
			command.Bool(&opts.yes, "yes", "with --distrust, do not ask before the change"),
			authorizedKeysFlag(&opts.Sync),
			keyring.Flag(&opts.Sync.OrOrder.SignKey),
		),
		Run: env.With(b, func(ctx context.Context, e *env.Env, c *command.Call) error { return runRemove(ctx, e, c, opts) }),
	}
}

func runRemove(ctx context.Context, e *env.Env, c *command.Call, opts *removeOptions) (err error) {
	if opts.since != "" && !opts.Distrust {
		return fault.Usagef("--since needs --distrust")
	}
	if opts.Since, err = ask.ParseSince(opts.since, time.Now()); err != nil {
		return err
	}
	if opts.Fingerprint != "" {
		if err := hostkey.CheckFingerprint(opts.Fingerprint); err != nil {
			return fault.Usagef("--key: %s", err)
		}
		opts.Fingerprint = strings.TrimSuffix(opts.Fingerprint, "=")
	}
	p, err := teamcall.Plane(c)
	if err != nil {
		return err
	}
	agree := func() error { return c.Agree(ctx, opts.yes, "Sign this (yes/no)? ") }
	if err := opts.RemoveFromList(ctx, teamcall.Session(c, p, opts.Sync.OrOrder.SignKey), agree); err != nil {
		return err
	}
	planeErr := opts.removeAtPlane(ctx, c, p)
	syncErr := opts.Sync.RunOnAll(ctx, e, p)
	if ctx.Err() != nil {
		return syncErr
	}
	remaining, reportErr := opts.awaitRemains(ctx, c, p)
	printRemains(c.Stderr, remaining)
	noteLeft(c, p.Team(), opts)
	switch {
	case fault.CodeOf(planeErr) == wire.CodeForbidden:
		return fmt.Errorf("the removal is not complete, and needs an owner of the plane: the plane may still accept %s: %w", opts.Name, planeErr)
	case planeErr != nil:
		return fmt.Errorf("the removal is not complete, so run this command again: the plane may still accept %s: %w", opts.Name, planeErr)
	case syncErr == nil && remaining.Open():
		return &command.Exit{Status: fault.NotYet}
	}
	return cmp.Or(syncErr, reportErr)
}

// disconnectScript ends the account's SSH connections. Only the process of a connection has "@" in its title. fleet's
// sessions survive that.
const disconnectScript = `pkill -u "$(id -u)" -f "^sshd(-session)?: .*@"; [ $? -le 1 ]`

func noteLeft(c *command.Call, v *teamdir.View, opts *removeOptions) {
	c.Notef("%sSSH connections that are open stay open, also %s's. This ends everybody's:", commitFirst(v), opts.Name)
	c.Notef("  fleet run --all -- sh -c %s", command.Quote(disconnectScript))
	c.Notef("fleet cannot end what a full signer has left on a machine: other accounts, programs, other keys in authorized_keys, and known secrets.")
	if v.Settings != nil && v.Settings.Depot != nil && v.Settings.Depot.Bucket != "" {
		c.Notef("End %s's credentials for the bucket %s yourself.", opts.Name, v.Settings.Depot.Bucket)
	}
}
