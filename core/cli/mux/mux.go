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
		Help: `When you connect to a machine from a terminal, fleet starts a background process, the mux, that
keeps the SSH connection open for later commands. It exits after ten idle minutes. It also
updates machines; see fleet help updates.

Commands without a terminal use that mux if it is running. Otherwise they start one for their
script, which updates nothing, exits after an idle minute, and takes no new commands after ten
minutes. --no-mux turns sharing off for one command.`,
		Sub: []*command.Command{serveCommand(b, runFor), startCommand(), statusCommand(), stopCommand()},
	}
}

// askMuxes sends a request to each process that shares SSH connections.
func askMuxes(ctx context.Context, c *factory.Call, op string) ([]*wire.MuxStatus, error) {
	o, err := mux.OptionsOf(c)
	if err != nil {
		return nil, err
	}
	return mux.AskAll(ctx, o, mux.Hello{Op: op})
}
