package trust

import (
	"context"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/hostkey"
)

func listCommand(b installenv.Build) *command.Command {
	return &command.Command{
		Name:    "ls",
		Summary: "list the pinned host keys",
		Flags:   command.ListFlags(),
		Run:     factory.AdaptRun(installenv.WithEnv(b, runList)),
	}
}

func runList(_ context.Context, e *installenv.Env, c *factory.Call) error {
	pins, err := e.HostKeyPins.List()
	if err != nil {
		return err
	}

	if c.WantsJSON() {
		if pins == nil {
			pins = []hostkey.ServerPins{}
		}
		return command.PrintJSONList(c.Call, trustDoc{wire.SchemaTrust, pins}, pins)
	}

	var rows [][]string
	for _, p := range pins {
		for _, k := range p.PinnedKeys {
			rows = append(rows, []string{hostkey.ServerID{Name: p.Name, JumpChain: p.JumpChain}.String(), k.Type, k.Fingerprint, k.ConfirmedBy})
		}
	}

	return c.Stdout.Columns(rows)
}
