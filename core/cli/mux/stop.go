package mux

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
)

func stopCommand() *command.Command {
	return &command.Command{
		Name:    "stop",
		Summary: "close all shared connections",
		Flags:   command.JSONFlags(false),
		Run:     factory.AdaptRun(runStop),
	}
}

func runStop(ctx context.Context, c *factory.Call) error {
	m, err := askMux(ctx, c, mux.OpStop)
	if err != nil {
		return err
	}

	if c.WantsJSON() {
		m.Running = false
		m.Connections = []wire.MuxConnection{}
		return c.PrintJSON(m)
	}

	switch clients := countClients(m); {
	case !m.Running:
		c.Notef("no shared connections")
	case clients > 0:
		c.Notef("stopped; %s automatically", phrase.CountWithNoun(clients, "client will reconnect", "clients will reconnect"))
	default:
		c.Notef("stopped")
	}

	return nil
}

func countClients(m *wire.MuxStatus) (clients int) {
	for _, w := range m.Connections {
		clients += w.Clients
	}
	return clients
}
