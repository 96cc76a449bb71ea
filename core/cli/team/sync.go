package team

import (
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/workstation/team"
)

func syncCommand(b installenv.Build) *command.Command {
	opts := new(syncOptions)
	var keep []string
	return &command.Command{
		Name:    "sync",
		Args:    "[MACHINE…|SELECTOR]",
		Summary: "make the signers of machines follow the team's list",
		Help: `Each machine gets the keys of the members, and loses the keys that the team has removed. Other
signers stay, unless --exact is given. A machine refuses a list that is older than one it has, and
never removes its last full signer. Without a selector, fleet works on all machines. The
built-in depot gets the list too.

A machine also refuses the list of another team, or from another side of a fork. With --take-over,
it accepts the list, and loses the keys that only its former team has. You must be a full signer of
the machine, and in the depot's file of signers.

After a removal, fleet team status names the signers that the list does not explain, and the former
keys in authorized_keys. With --keep, fleet writes a list that leaves such a key where it is.

fleet first shows the difference to what the machines have reported, and asks on a terminal. It
uses SSH where that works, and leaves an order for the other machines. The exit code is 8 while
some orders wait.

With --authorized-keys, the members can also log in to the agent's account. The machine keeps their
keys in a marked block of ~/.ssh/authorized_keys, and removes the team's former keys from the whole
file. It does so at every later sync, until you delete the block. If you sync all machines, the team
remembers the flag, so that new machines get the block too. --authorized-keys=false ends that.

If the plane does not answer, fleet still changes the machines that SSH reaches, and then fails.`,
		Max: -1,
		Flags: slices.Concat(command.JSONFlags(true), command.Flags{
			command.Bool(&opts.Exact, "exact", "also remove the signers that are not in the team"),
			command.Bool(&opts.TakeOver, "take-over", "replace another team, or another side of a fork, on the machines"),
			command.Strings(&keep, "keep", "as an administrator, stop naming the key with this `FINGERPRINT`"),
			authorizedKeysFlag(opts),
			command.Bool(&opts.Yes, "yes", "do not ask before the change"),
			keyring.Flag(&opts.OrOrder.SignKey),
		}, syncSpec.Flags()),
		Run: factory.Run(installenv.With(b, func(ctx context.Context, e *installenv.Env, c *factory.Call) error {
			return runSync(ctx, e, c, opts, keep)
		})),
	}
}

func authorizedKeysFlag(opts *syncOptions) command.Flag {
	return command.Bool(&opts.AuthorizedKeys, "authorized-keys", "also keep the members' keys in the account's authorized_keys").
		SetAnywhere(&opts.AuthorizedKeysSet)
}

func runSync(ctx context.Context, e *installenv.Env, c *factory.Call, opts *syncOptions, keep []string) error {
	for i, fingerprint := range keep {
		if err := hostkey.CheckFingerprint(fingerprint); err != nil {
			return fault.Usagef("--keep: %s", err)
		}
		keep[i] = strings.TrimSuffix(fingerprint, "=")
	}
	machines, err := syncSpec.Parse(c.Call)
	if err != nil {
		return err
	}
	p, err := teamautosave.Plane(c)
	if err != nil {
		return err
	}
	if len(keep) > 0 && !machines.DryRun {
		if err := team.Keep(ctx, factory.TeamSession(c, p, opts.OrOrder.SignKey), keep); err != nil {
			return err
		}
	}
	return opts.Run(ctx, e, p, machines)
}
