package order

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/batchcmd/follow"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/sudo"
)

func showCommand(via reach.Reach) *command.Command {
	var asBatch bool
	return &command.Command{
		Name:      "show",
		ArgsUsage: "ORDER",
		Summary:   "show an order or a batch",
		Help: `For a batch, fleet counts the orders by state and exit code, and lists the machines that failed
or are still waiting. fleet order ls --batch lists every order.

The plane cannot read an order's command. A team with a depot keeps a signed record there, with
the signer, the selector, the options and the text of each script, but not variable values or
input. Without that record, the workstation that submitted the order keeps the command for 30
days. Other workstations can read the command from the machine over SSH if they have a link to
it. The machine keeps up to 8 KiB of the command until it removes the order's output.`,
		MinArgs: 1,
		MaxArgs: 1,
		Flags:   command.JSONFlags(false).With(asBatchFlag(&asBatch)),
		Run:     factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runShow(ctx, c, via, asBatch) }),
	}
}

// asBatchFlag is for scripts, which cannot know how many machines a selector has matched.
func asBatchFlag(into *bool) command.Flag {
	return command.Bool(into, "batch", "treat ORDER as a batch, even if it has only one machine").DefaultOnInStrict()
}

func runShow(ctx context.Context, c *factory.Call, via reach.Reach, asBatch bool) error {
	finder, err := batchcmd.OpenFinder(c)
	if err != nil {
		return err
	}

	found, err := finder.Find(ctx, c.Arg(0))
	if err != nil {
		return err
	}

	teamRecords := batchcmd.OpenTeamRecords(c, finder)
	defer teamRecords.Close()

	teamRecords.FillSignerAndCommand(ctx, found.Orders)
	records := teamRecords.DisplayRecords(found.Orders)
	found.TreatAsBatch = asBatch
	if !found.IsSingleOrder() {
		b := finder.BatchSummary(found)
		b.TeamRecords = records
		hasScripts := len(records) > 0 && len(records[0].Scripts) > 0
		if len(b.Argv) > 0 && hasScripts && records[0].Scripts[0].Phase == wire.PhaseScript {
			b.ScriptName = string(b.Argv[0])
		}
		return printBatch(c.Call, b)
	}

	o := found.Orders[0]
	if len(records) > 0 {
		o.TeamRecord = &records[0]
	}

	if len(o.Argv) == 0 && o.StartedAt != nil {
		err := readCommandOverSSH(ctx, c, via, &o)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			c.Notef("cannot get the order's command from the machine: %s", err)
		}
	}

	return printOrder(c.Call, o)
}

// readCommandOverSSH asks the machine over SSH which command a started order runs, and stores the answer in o. The timeout
// is short, because the machine may be offline.
func readCommandOverSSH(ctx context.Context, c *factory.Call, via reach.Reach, o *wire.OrderRecord) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	m, err := via.Find(ctx, c, o.Machine)
	if err != nil || m.Link == nil {
		return nil // the machine was deleted, or has no SSH link
	}

	agent, err := via.OpenAgentFor(sudo.WithoutPrompts(ctx), fanout.NewMachineCall(c, m))
	if err != nil {
		return err
	}
	defer agent.Close()

	session, err := follow.FindOrderSession(ctx, agent, o.ID)
	if errors.Is(err, follow.ErrNoSession) {
		return nil
	}

	o.ArgvCut = session.ArgvCut
	for _, word := range session.Argv {
		o.Argv = append(o.Argv, wire.Exact(word))
	}

	return err
}
