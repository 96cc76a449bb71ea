package host

import (
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

func audienceCommand(b installenv.Build) *command.Command {
	return command.WithJSONDone(&command.Command{
		Name:      "audience",
		HelpGroup: command.AdvancedGroup,
		ArgsUsage: "MACHINE ADDRESS",
		Summary:   "record a machine's encryption key for orders",
		Help: `fleet needs a machine's encryption key to submit orders, and learns it automatically when it
connects over SSH. If SSH cannot reach the machine, run agentd id --audience there and pass the
output as ADDRESS. MACHINE must be an exact ID or name. fleet then forgets the machine's signing
key, and learns it again from the next order or SSH connection.

A machine that loses its order journal gets a new encryption key. fleet show MACHINE then prints
this command with an ADDRESS that begins with renewed-. fleet verifies that value against the
old encryption key and the signing key, so you do not need access to the machine.`,
		MinArgs: 2,
		MaxArgs: 2,
		Run:     factory.AdaptRun(installenv.WithEnv(b, runSaveAudienceKey)),
	})
}

// runSaveAudienceKey runs `fleet host audience`. It stores the encryption key and audience that the user read on the machine
// itself.
func runSaveAudienceKey(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	if err := lookup.CheckNameOrID(c.Arg(0)); err != nil {
		return err
	}

	value := strings.TrimSpace(c.Arg(1))
	a, err := orderformat.ParseAudienceKey(value)
	if err != nil && !orderformat.IsRenewalAnnouncement(value) {
		return fault.Usagef("cannot use ADDRESS: %s", err)
	}

	p, client, err := e.Call.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	m, err := lookup.FindAtPlane(ctx, client, c.Arg(0), true)
	if err != nil {
		return err
	}

	if orderformat.IsRenewalAnnouncement(value) {
		a, err = verifyRenewedAudienceKey(p, m, value)
	} else {
		err = p.MachineKeys().ForgetSigningKey(m.ID) // the machine may have a new key, or an older agent
	}
	if err != nil {
		return err
	}

	name := m.Name
	if p.Team().Mode().HasChain() && c.Arg(0) != m.Name { // the user typed an ID, so do not sign the plane's name for the team
		known, err := p.MachineKeys().AudienceKey(m.ID)
		if err != nil {
			return err
		}
		name = known.MachineName
	}

	if err := p.MachineKeys().SaveAudienceKey(m.ID, localstate.AudienceKeyRecord{MachineName: name, Value: a.String()}); err != nil {
		return err
	}

	_, err = c.Stdout.Printf("%s  %s  accepts orders at this address\n", m.ID, m.Name)
	return err
}

// verifyRenewedAudienceKey verifies a machine's announcement of a new encryption key, using the old encryption key and the signing
// key that this workstation has for the machine.
func verifyRenewedAudienceKey(p *localstate.Plane, m wire.Machine, announcement string) (orderformat.AudienceKey, error) {
	known, err := p.MachineKeys().AudienceKey(m.ID)
	if err != nil {
		return orderformat.AudienceKey{}, err
	}

	old, err := orderformat.ParseAudienceKey(known.Value)
	if err != nil {
		return old, fault.New(fault.Refused, "no_address", "cannot verify ADDRESS: this workstation does not have the machine's previous encryption key").
			WithHint("run the command on a workstation that has sent orders to the machine, or use the output of agentd id --audience")
	}

	next, err := old.WithAnnouncedKey(announcement)
	if err != nil {
		return next, fault.New(fault.Refused, "address_unverified", "cannot use ADDRESS: %s", err)
	}

	key, err := p.MachineKeys().SigningKey(m.ID)
	if err != nil || key == "" {
		return next, err
	}
	if !slices.ContainsFunc(m.Readiness.Blockers, func(b wire.Blocker) bool { return next.HasRenewalSignature(b.Detail, key, m.ID) }) {
		return next, fault.New(fault.Refused, "address_unverified", "cannot use ADDRESS: it is not signed by the machine").
			WithHint("the plane may be compromised, or the machine also lost its signing key; use the output of agentd id --audience")
	}

	return next, nil
}
