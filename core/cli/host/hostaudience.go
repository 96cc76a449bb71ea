package host

import (
	"context"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/order"
)

func hostAudienceCommand(b Build) *command.Command {
	return &command.Command{
		Name:    "audience",
		Args:    "MACHINE VALUE",
		Summary: "record the address at which a machine accepts orders",
		Help: `fleet needs this address to submit orders. It learns the address by itself when it connects to
the machine over SSH. For a machine that SSH does not reach, run agentd id --audience there,
and pass the text that it prints as VALUE. MACHINE must be an exact ID or name.`,
		Min: 2,
		Max: 2,
		Run: withEnv(b, runAudience),
	}
}

// runAudience runs `fleet host audience`. It records an order address that a person has looked up on the
// machine itself.
func runAudience(ctx context.Context, e *env, c *command.Call) error {
	if err := fanout.CheckWord(c.Arg(0)); err != nil {
		return err
	}
	a, err := order.ParseAddress(strings.TrimSpace(c.Arg(1)))
	if err != nil {
		return fault.Usagef("cannot use VALUE: %s", err)
	}
	p, client, err := e.plane()
	if err != nil {
		return err
	}
	defer client.Close()
	m, err := fanout.AtPlane(ctx, client, c.Arg(0), true)
	if err != nil {
		return err
	}
	if err := p.KeepAddress(m.ID, operator.Address{Name: m.Name, Value: a.String()}); err != nil {
		return err
	}
	_, err = c.Stdout.Printf("%s  %s  accepts orders at this address\n", m.ID, m.Name)
	return err
}
