package host

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/hostkey"
)

func trustListCommand(b Build) *command.Command {
	return &command.Command{
		Name:    "ls",
		Summary: "list the pinned host keys",
		// A released version accepts the hidden flags and ignores them, so they must not become errors.
		Flags: command.JSONFlags(false).With(new(destinationOptions).flags().Hidden()...),
		Run:   withEnv(b, runTrustList),
	}
}

func runTrustList(_ context.Context, e *env, c *command.Call) error {
	pins, err := e.pins.List()
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		if pins == nil {
			pins = []hostkey.Entry{}
		}
		return c.Print(trustDoc{wire.SchemaTrust, pins})
	}
	var rows [][]string
	for _, p := range pins {
		for _, k := range p.Keys {
			rows = append(rows, []string{hostkey.Place{Name: p.Name, Chain: p.Chain}.String(), k.Type, k.Fingerprint, k.By})
		}
	}
	return c.Stdout.Columns(rows)
}
