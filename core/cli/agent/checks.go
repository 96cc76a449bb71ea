package agent

import (
	"context"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/reach"
)

func checksCommand(via reach.Reach) *command.Command {
	return &command.Command{
		Name:    "checks",
		Args:    "MACHINE",
		Summary: "print the last result and output of a machine's health checks",
		Help: `The output never reaches the plane, so fleet asks the machine: over SSH, or else through the
depot. The exit code is 0 even if a check fails. fleet probe runs the checks now.`,
		Replaceable: true,
		Min:         1,
		Max:         1,
		Flags:       command.JSONFlags(false),
		Run:         func(ctx context.Context, c *command.Call) error { return runChecks(ctx, c, via) },
	}
}

func runChecks(ctx context.Context, c *command.Call, via reach.Reach) error {
	agent, err := via.Agent(ctx, c, c.Arg(0))
	if err != nil {
		return orByOrder(err, c.Arg(0))
	}
	defer agent.Close()
	doc, err := agent.HealthChecks(ctx)
	if fault.CodeOf(err) == wire.CodeNotFound {
		err = tooold.Agent(agent.One.Label(), "for fleet checks")
	}
	return c.Show(doc, orByOrder(err, c.Arg(0)), func() error {
		if len(doc.Checks) == 0 {
			c.Notef("%s has no health checks", agent.One.Label())
		}
		for _, line := range doc.Lines(time.Now()) {
			c.Stdout.Printf("%s\n", line)
		}
		return nil
	})
}

// orByOrder adds to an error the way that needs no connection to the machine.
func orByOrder(err error, machine string) error {
	f := fault.Of(err)
	if err == nil || f.Code == wire.CodeNotFound || f.Exit == fault.Usage || f.Exit == fault.Interrupted || f.Hint == operator.LimitedKeyHint {
		return err
	}
	order := command.Quote("fleet", "run", machine, "--", "sh", "-c", `"$FLEET_AGENTD" health`)
	return f.WithHint("%s", strings.TrimSpace(f.Hint+"\nan order prints the same: "+order))
}
