package people

import (
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
)

func personCommand() *command.Command {
	return &command.Command{
		Name:    "person",
		Summary: "manage the users who can log in, and their keys",
		Help: `Members see all machines and manage their own. Operators manage all machines and see all orders.
Owners also manage users and the plane's rotations.

The last owner who can log in cannot be locked or removed. If all owners have lost their keys,
run planed recover-owner on the plane's host.`,
		Sub: []*command.Command{
			personAddCommand(),
			personLsCommand(),
			personShowCommand(),
			personRoleCommand(),
			personLockCommand(),
			personUnlockCommand(),
			personRmCommand(),
			personKeyCommand(),
		},
	}
}

// personOptions are the options of the subcommands that take only a NAME.
type personOptions struct {
	name string
}

// checkName returns a usage error if the name of a user or token is malformed.
func checkName(name string) error {
	if wire.CheckName(name) != nil {
		return fault.Usagef("%q: %s", phrase.Sanitize(name), wire.ErrName)
	}
	return nil
}

// printPersonChange prints the result of a change to a user's account, including any revoked sessions, tokens and
// invitations.
func printPersonChange(c *command.Call, change wire.PersonChanged) error {
	if c.WantsJSON() {
		return c.PrintJSON(change)
	}
	if _, err := c.Stdout.Printf("%s  %s\n", change.Name, strings.ReplaceAll(change.Change, "_", " ")); err != nil {
		return err
	}
	if len(change.RemovedKeys) > 0 {
		c.Notef("removed keys: %s", strings.Join(change.RemovedKeys, ", "))
	}

	if change.EndedSessions > 0 {
		c.Notef("revoked login sessions: %d", change.EndedSessions)
	}
	if len(change.RevokedTokens) > 0 {
		c.Notef("revoked tokens: %s", strings.Join(change.RevokedTokens, ", "))
	}
	if change.RevokedInvitations > 0 {
		c.Notef("revoked invitations: %d", change.RevokedInvitations)
	}

	if change.CancelledOrders > 0 {
		c.Notef("cancelled orders: %d", change.CancelledOrders)
	}

	for _, s := range change.StillSignerOn {
		c.Notef("%s still accepts orders signed with the key %s; to remove this signer:\n  fleet signers rm %[3]s --key %[2]s",
			phrase.MachineNameOrID(s.MachineName, s.Machine), s.KeyFingerprint, command.Quote(phrase.MachineNameOrID(s.MachineName, s.Machine)))
	}

	if change.MoreSignerOnCount > 0 {
		c.Notef("%d more machines still accept orders signed with this user's keys; fleet signers ls lists the keys of a machine", change.MoreSignerOnCount)
	}
	if change.StillOwnedMachines > 0 {
		c.Notef("machines that this user still owns: %d; to give them to someone else, use fleet transfer", change.StillOwnedMachines)
	}

	return nil
}
