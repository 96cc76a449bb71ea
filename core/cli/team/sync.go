package team

import (
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/workstation/team"
)

func syncCommand(b installenv.Build) *command.Command {
	opts := new(syncOptions)
	var keep []string
	return &command.Command{
		Name:        "sync",
		ArgsUsage:   "[MACHINE…|SELECTOR]",
		Summary:     "sync the machines' signers with the member list",
		IsResumable: true,
		Help: `Each machine gets the members' keys and loses the keys that the team has removed. Other signers
are kept, unless you pass --exact. A machine refuses a member list that is older than its
current one, and never removes its last signer with full access. Without a selector, fleet syncs
all machines. The built-in depot receives the list too.

A machine also refuses a member list from another team, or from another side of a fork. With
--take-over, it accepts the list and drops the keys that belong only to its previous team. For
that, your key must have full access to the machine and be in the depot's signers file.

After a removal, fleet team status reports signers that are not in the member list, and removed
keys that are still in authorized_keys. With --keep, fleet writes a member list that allows such
a key to stay.

fleet first shows how the list differs from what the machines last reported and, on a terminal,
asks for confirmation. It uses SSH where it can, and queues an order for the other machines. The
exit code is 8 if some orders are still waiting.

With --authorized-keys, members can also log in to the agent's account over SSH. The machine
keeps their keys in a marked block in ~/.ssh/authorized_keys, and removes the team's former keys
from the whole file. It does this on every later sync, until you delete the block. If you sync
all machines, the team remembers the flag, so new machines get the block too.
--authorized-keys=false turns that off.

If the plane does not respond, fleet still updates the machines that it can reach over SSH, and
then fails.`,
		MaxArgs: -1,
		Flags: slices.Concat(command.JSONFlags(true), command.Flags{
			command.Bool(&opts.RemoveOtherSigners, "exact", "also remove the signers that are not in the team"),
			command.Bool(&opts.TakeOver, "take-over", "replace another team, or another side of a fork, on the machines"),
			command.Strings(&keep, "keep", "as an administrator, stop reporting the key with this `FINGERPRINT`"),
			authorizedKeysFlag(opts),
			command.Bool(&opts.Yes, "yes", "do not prompt for confirmation"),
			keyring.SignKeyFlag(&opts.OrderOptions.SignKeyFile),
		}, syncSelectionSpec.Flags()),
		Run: factory.AdaptRun(installenv.WithEnv(b, func(ctx context.Context, e *installenv.Env, c *factory.Call) error {
			return runSync(ctx, e, c, opts, keep)
		})),
	}
}

func authorizedKeysFlag(opts *syncOptions) command.Flag {
	return command.Bool(&opts.SyncAuthorizedKeys, "authorized-keys", "also keep the members' keys in the account's authorized_keys").
		TrackSet(&opts.AuthorizedKeysSet)
}

func runSync(ctx context.Context, e *installenv.Env, c *factory.Call, opts *syncOptions, keep []string) error {
	for i, fingerprint := range keep {
		if err := hostkey.CheckFingerprintSyntax(fingerprint); err != nil {
			return fault.Usagef("--keep: %s", err)
		}
		keep[i] = strings.TrimSuffix(fingerprint, "=")
	}

	machines, err := syncSelectionSpec.ParseSelection(c.Call)
	if err != nil {
		return err
	}

	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	if len(keep) > 0 && !machines.DryRun {
		if err := team.KeepOutsideKeys(ctx, factory.TeamDeps(c, p, opts.OrderOptions.SignKeyFile), keep); err != nil {
			return err
		}
	}

	return opts.Run(ctx, e, p, machines)
}
