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
		Help:    "Running commands reconnect. Those that use a script's mux keep their connections until they end.",
		Flags:   command.JSONFlags(false),
		Run:     factory.AdaptRun(runStop),
	}
}

func runStop(ctx context.Context, c *factory.Call) error {
	muxes, err := askMuxes(ctx, c, mux.OpStop)
	if err != nil {
		return err
	}

	m := mux.MergeStatuses(muxes)
	if c.WantsJSON() {
		m.Running = false
		m.Connections = []wire.MuxConnection{}
		return c.PrintJSON(m)
	}

	clients, keptConns := countClients(m)
	switch {
	case !m.Running:
		c.Notef("no shared connections")
	case clients > 0:
		c.Notef("stopped; %s automatically", phrase.CountWithNoun(clients, "client will reconnect", "clients will reconnect"))
	default:
		c.Notef("stopped")
	}
	if keptConns > 0 {
		c.Notef("%s open until the scripts' running commands end", phrase.CountWithNoun(keptConns, "connection stays", "connections stay"))
	}

	return nil
}

// countClients counts the clients of the shared mux, and the connections that scripts are using.
func countClients(m *wire.MuxStatus) (clients, keptConns int) {
	for _, w := range m.Connections {
		if w.ScriptMuxPID == 0 {
			clients += w.Clients
		} else if w.Clients > 0 {
			keptConns++
		}
	}
	return clients, keptConns
}
