package mux

import (
	"context"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
)

// Command returns fleet mux.
func Command(b installenv.Build, runFor RunForClient) *command.Command {
	return &command.Command{
		Name:    "mux",
		Summary: "manage shared SSH connections",
		Help: "When you connect to a machine from a terminal, fleet starts a background process that keeps the SSH connection open for" +
			" later commands. The process exits after ten idle minutes. Without a terminal, for example under cron, commands use the " +
			"process if it is running but do not start it. --no-mux turns sharing off for one command. The process also updates " +
			"machines; see fleet help updates.",
		Sub: []*command.Command{serveCommand(b, runFor), startCommand(), statusCommand(), stopCommand()},
	}
}

// askMux sends a request to the process that shares SSH connections. If none is running, askMux returns a status
// with Running set to false.
func askMux(ctx context.Context, c *factory.Call, op string) (*wire.MuxStatus, error) {
	none := &wire.MuxStatus{Schema: wire.SchemaMux, Connections: []wire.MuxConnection{}}
	o, err := mux.OptionsOf(c)
	if err != nil {
		return nil, err
	}

	s, err := mux.ConnectIfRunning(ctx, o)
	if s == nil || err != nil {
		return none, err
	}

	// Use CallWithoutReplacingMux, because Call would replace a server that runs an older version.
	a, err := s.CallWithoutReplacingMux(ctx, mux.Hello{Op: op})
	if err != nil {
		return nil, err
	}

	return a.MuxStatus, nil
}
