package team

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

type removeOptions struct {
	team.Removal
	Sync  syncOptions
	since string
	yes   bool

	keepReleases, keepSet bool

	// The plane's step finds these. inDoubt means that it has left a person who could be the member.
	locked  []string
	inDoubt bool

	// left collects what the person must still do, for the end of the output. It is nil unless the output is brief.
	left *strings.Builder
}

func removeCommand(b installenv.Build) *command.Command {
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

Work ends with its key. fleet cancels the waiting orders that the keys have written, and names the
running ones. Their releases are held, and their checks stop. On a terminal, or with --keep-releases,
you become the author of the good versions instead.

fleet names the entries that the member had signed, and signs them with your key. With --distrust,
it first lists each change, asks on a terminal, and drops the links and pins. For a stolen key, add
--since: fleet then drops all of the key's changes that this computer got after that time, also
deletions and changes of the list, and keeps the earlier ones.

Meetings end, but SSH connections that are open stay open. fleet prints the command that ends them.

At a terminal, fleet says what has ended, and then lists what is left to do. With -v, it also prints
the result of each machine.

The exit code is 0 if the plane, the depot and the key's machines have confirmed the removal. It is 8
while one has not, or while a machine has a signer that the list does not explain. fleet and fleet
team status name them until there are none.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.Name},
		Flags: command.JSONFlags(true).With(
			command.String(&opts.Fingerprint, "key", "", "remove only the key with this `FINGERPRINT`"),
			command.Bool(&opts.Distrust, "distrust", "drop the links and pins that the keys have chosen"),
			command.String(&opts.since, "since", "", "with --distrust, drop all that has arrived since `TIME`: 2d, or 2026-01-31T08:00:00Z"),
			command.Bool(&opts.yes, "yes", "with --distrust, do not ask before the change"),
			command.Bool(&opts.keepReleases, "keep-releases", "become the author of the good versions, without a prompt").SetAnywhere(&opts.keepSet),
			authorizedKeysFlag(&opts.Sync),
			keyring.Flag(&opts.Sync.OrOrder.SignKey),
		),
		Run: factory.Run(installenv.With(b, func(ctx context.Context, e *installenv.Env, c *factory.Call) error { return runRemove(ctx, e, c, opts) })),
	}
}

func runRemove(ctx context.Context, e *installenv.Env, c *factory.Call, opts *removeOptions) (err error) {
	if opts.since != "" && !opts.Distrust {
		return fault.Usagef("--since needs --distrust")
	}
	// Only the signer and the depot say when a version was written, and a stolen laptop can have the keys of both.
	if opts.keepReleases && opts.Distrust {
		return fault.Usagef("--keep-releases and --distrust exclude each other").WithSteps(remedy.Fix("a thief can give a version any date; afterwards, publish each release again with new secrets"))
	}
	if opts.Since, err = planeops.ParseSince(opts.since, time.Now()); err != nil {
		return err
	}
	if opts.Fingerprint != "" {
		if err := hostkey.CheckFingerprint(opts.Fingerprint); err != nil {
			return fault.Usagef("--key: %s", err)
		}
		opts.Fingerprint = strings.TrimSuffix(opts.Fingerprint, "=")
	}
	p, err := teamautosave.Plane(c)
	if err != nil {
		return err
	}
	session := factory.TeamSession(c, p, opts.Sync.OrOrder.SignKey)
	if wantsBrief(c.Call) {
		opts.left = new(strings.Builder)
		opts.Sync.OrOrder.OnlyFailures = true
		session.ToDo = opts.toDo(c.Call)
		defer opts.printLeft(c.Call) // also after an interrupt, because a second run would not repeat all of it
	}
	wasConfined := isConfined(p.Team(), opts.Name)
	entries, _ := p.Entries().All() // nothing may hold up a removal, and fleet names the labels that still differ
	// RemoveFromList reports the error of NextList.
	if _, leaving, _ := opts.NextList(p.Team(), time.Now()); len(leaving) > 0 && !opts.Distrust {
		releasecmd.RecordVerdicts(ctx, c, opts.Sync.OrOrder.SignKey, leaving...)
	}
	agree := func() error { return c.Agree(ctx, opts.yes, "Sign this (yes/no)? ") }
	if err := opts.RemoveFromList(ctx, session, agree); err != nil {
		return opts.explainRefusedSince(err)
	}
	planeErr := opts.removeAtPlane(ctx, c, p)
	keys := opts.LatestKeys(p.Team())
	work, workErr := opts.endWork(ctx, c, keys)
	syncErr := opts.Sync.RunOnAll(ctx, e, p)
	if given := opts.Sync.countGiven(); opts.isBrief() && given > 0 {
		c.Notef("gave the new list to %s", phrase.Count(given, "machine", "machines"))
	}
	if !opts.Since.IsZero() {
		opts.restoreLabels(ctx, c, p, entries)
	}
	if ctx.Err() != nil {
		return syncErr
	}
	keepErr := opts.keepGood(ctx, c, work, keys)
	remaining, reportErr := opts.awaitRemains(ctx, c, p)
	opts.noteRemains(c.Call, remaining)
	if workErr != nil && planeErr == nil { // no failure, because a machine refuses such work once it has the list
		opts.toDo(c.Call).Notef("fleet: warning: cannot find or cancel all of %s's work; you can run this command again: %s", opts.Name, fault.Of(workErr).Msg)
	}
	if !wasConfined {
		opts.noteSudo(c.Call, p)
	}
	noteLeft(c.Call, p.Team(), opts, wasConfined)
	var waits *command.Exit
	if errors.As(syncErr, &waits) && waits.Status == fault.NotYet && reportErr == nil {
		syncErr = nil // the remains say whether the removal needs the machines that are away
	}
	switch {
	case fault.CodeOf(planeErr) == wire.CodeForbidden:
		return fmt.Errorf("the removal is not complete, and needs an owner of the plane: the plane may still accept %s: %w", opts.Name, planeErr)
	case planeErr != nil:
		return fmt.Errorf("the removal is not complete, so run this command again: the plane may still accept %s: %w", opts.Name, planeErr)
	case keepErr != nil:
		return fmt.Errorf("the list has removed %s, but fleet cannot keep the versions; you can run this command again: %w", opts.Name, keepErr)
	case syncErr == nil && (remaining.Open() || opts.inDoubt):
		return &command.Exit{Status: fault.NotYet}
	}
	return cmp.Or(syncErr, reportErr)
}

// explainRefusedSince adds the command without --since to a refusal of that flag. It returns other errors unchanged.
func (r *removeOptions) explainRefusedSince(err error) error {
	f := fault.Of(err)
	if r.Since.IsZero() || f.Code != "team_no_record" && f.Code != "team_not_upgraded" {
		return err
	}
	words := []string{"team", "rm", r.Name, "--distrust"}
	if r.Fingerprint != "" {
		words = append(words, "--key", r.Fingerprint)
	}
	if r.Sync.AuthorizedKeys {
		words = append(words, "--authorized-keys")
	} else if r.Sync.AuthorizedKeysSet {
		words = append(words, "--authorized-keys=false")
	}
	if key := r.Sync.OrOrder.SignKey; key != "" {
		words = append(words, "--sign-key", key)
	}
	return fault.New(f.Exit, f.Code, "nobody is locked out yet: %w", err).WithSteps(f.Steps()...).
		AddSteps(remedy.Remove("without --since", words...).Destroying("that member's access"))
}

// disconnectScript ends the SSH logins to the agent's account, which the team's keys share. It spares personal accounts, for
// which the gateway asks sudo again. The title of a connection gets "@" with its first session. fleet's sessions survive that.
const disconnectScript = `pkill -f "^sshd.*: $(id -un)(@| *$)"; [ $? -le 1 ]`

// noteSudo says that a removal does not end a person's own logins on servers with root's agent.
func (r *removeOptions) noteSudo(c *command.Call, p *localstate.Plane) {
	if slices.ContainsFunc(planeops.KnownLinks(p), localstate.Link.Sudo) {
		r.toDo(c).Notef("Remove %s's accounts or sudo rules on the servers. Until then, %[1]s may still be root there, also with fleet exec.", r.Name)
	}
}

// isConfined reports whether a member has keys, and none of them may run everything.
func isConfined(v *teamdir.View, name string) bool {
	confined := false
	for _, key := range v.List.Keys() {
		if holder, _ := v.Holder(key.Fingerprint); holder != nil && holder.Name == name {
			if confined = key.Confined(); !confined {
				break
			}
		}
	}
	return confined
}

func noteLeft(c *command.Call, v *teamdir.View, opts *removeOptions, wasConfined bool) {
	switch {
	case opts.isBrief():
		opts.noteLeftBriefly(c, v, wasConfined)
	case wasConfined:
		c.Notef("%sWhat %s's commands have changed on the machines stays.", commitFirst(v), opts.Name)
	default:
		c.Notef("%sSSH connections that are open stay open, also %s's. Where the team shares the agent's account, this ends the logins to it:", commitFirst(v), opts.Name)
		c.Notef("  fleet run --all -- sh -c %s", command.Quote(disconnectScript))
		c.Notef("Shells and commands keep running. To list them: fleet sessions --all --running")
		c.Notef("fleet cannot end what a full signer has left on a machine: other accounts, programs, other keys in authorized_keys, and known secrets.")
	}
	if v.Settings != nil && v.Settings.Depot != nil && v.Settings.Depot.Bucket != "" {
		opts.toDo(c).Notef("End %s's credentials for the bucket %s yourself.", opts.Name, v.Settings.Depot.Bucket)
	}
}
