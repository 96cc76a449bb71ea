package machine

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
)

type transferOptions struct {
	newOwner    string
	keepOrders  bool
	signKeyFile string
}

var transferSpec = fanout.CommandSpec{DryRunVerb: "transfer"}

func transferCommand(b installenv.Build) *command.Command {
	var opts transferOptions
	return &command.Command{
		Name:      "transfer",
		ArgsUsage: "MACHINE…|SELECTOR --to PERSON",
		Summary:   "transfer machines to another user",
		Help: `The machine keeps its credential, name and labels. Members can transfer their own machines;
operators and owners can transfer any machine. The plane cancels the machine's waiting orders,
unless you add --keep-orders.

Without a team, fleet also removes the former owner's key from the signers, over SSH or with an
order. Add the new owner's key first, with fleet signers add. If no other signer has full access,
or the machine is offline, the key stays and the command exits with 9. SSH logins do not change.`,
		Flags: command.JSONFlags(true).With(
			command.String(&opts.newOwner, "to", "", "`PERSON` who becomes the owner"),
			command.Bool(&opts.keepOrders, "keep-orders", "do not cancel the machines' waiting orders"),
			keyring.SignKeyFlag(&opts.signKeyFile),
		).With(transferSpec.Flags()...),
		MaxArgs: -1,
		Run: factory.AdaptRun(installenv.WithEnv(b, func(ctx context.Context, e *installenv.Env, c *factory.Call) error {
			return runTransfer(ctx, e, c, opts)
		})),
	}
}

func (o transferOptions) check(c *command.Call) error {
	switch {
	case o.newOwner == "":
		return fault.Usagef("--to is missing").WithHint("usage: %s", c.UsageLine)
	case wire.CheckName(o.newOwner) != nil:
		return fault.Usagef("--to %q: %s", phrase.Sanitize(o.newOwner), wire.ErrName)
	}
	return nil
}

func runTransfer(ctx context.Context, e *installenv.Env, c *factory.Call, opts transferOptions) error {
	selection, err := transferSpec.ParseSelection(c.Call)
	if err != nil {
		return err
	}
	if err := opts.check(c.Call); err != nil {
		return err
	}
	plane, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	machines, err := selection.ResolveMachines(ctx, c, planeops.PlaneFindFunc(client))
	if err != nil {
		return err
	}
	before, err := recordsBeforeChange(ctx, c.Call, client, machines)
	if err != nil {
		return err
	}

	links := planeops.LinksOrNil(plane)
	handover := agentmaint.NewHandover(e, c, client, opts.newOwner, opts.signKeyFile)
	defer handover.Close()

	return selection.RunEach(ctx, c, machines, func(ctx context.Context, one *fanout.MachineCall) (outcome fanout.Outcome, _ error) {
		if plane.Team() != nil { // the member list decides who signs
			return transferOne(ctx, client, links, one, before[one.ID].Owner, opts)
		}

		m := one.Machine
		if i := slices.IndexFunc(links, func(l localstate.Link) bool { return l.MachineID == m.ID }); i >= 0 {
			m.Link = &links[i]
		}

		result, err := handover.Run(ctx, m, func() (err error) {
			outcome, err = transferOne(ctx, client, links, one, before[one.ID].Owner, opts)
			return err
		})
		if result.Note != "" {
			one.Notef("%s", result.Note)
		}
		if err != nil {
			return outcome, err
		}
		return outcome, result.Incomplete
	}, nil)
}

func transferOne(ctx context.Context, client *planeclient.Client, links []localstate.Link,
	one *fanout.MachineCall, formerOwner string, opts transferOptions) (fanout.Outcome, error) {
	m, err := client.TransferMachine(ctx, one.ID, wire.TransferRequest{ToOwner: opts.newOwner, KeepWaitingOrders: opts.keepOrders})
	if fault.CodeOf(err) == wire.CodeForbidden {
		m, err = acceptIfAlreadyTransferred(ctx, client, one.ID, opts.newOwner, err)
	}
	if err != nil {
		return fanout.Outcome{}, planeops.ExplainUnknownPerson(ctx, client, opts.newOwner, err)
	}

	for _, other := range planeops.Namesakes(ctx, client, links, m.ID, m.Name) {
		one.Notef("%s", other.Advice())
	}

	doc := newChangedMachineDoc(m, m.Owner != formerOwner)
	result := "belongs to " + phrase.Sanitize(m.Owner)
	show := termtable.MachineResultPrinter(one.ID, one.Name, result)
	return fanout.Outcome{JSONDocument: doc, Changed: &doc.Changed, Description: result, PrintText: show}, nil
}

// acceptIfAlreadyTransferred returns the machine if it belongs to the person, and else the refusal. A member who repeats the
// command no longer owns the machines that the first run has transferred.
func acceptIfAlreadyTransferred(ctx context.Context, client *planeclient.Client, id, to string, refusal error) (wire.Machine, error) {
	m, err := client.Machine(ctx, id)
	if err != nil || m.Owner != to {
		return m, refusal
	}
	if me, err := client.Whoami(ctx); err != nil || me.Kind == "token" {
		return m, refusal
	}
	return m, nil
}
