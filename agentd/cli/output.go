package cli

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func outputCommand() *command.Command {
	return &command.Command{
		Name:      "output",
		ArgsUsage: "ORDER",
		Summary:   "print an order's output as stored on this machine",
		Help:      "agentd does not need to be running. If the order is still running, this prints the output so far.",
		MinArgs:   1,
		MaxArgs:   1,
		Run:       withDirs(runOutput),
	}
}

func runOutput(_ context.Context, c *command.Call, d agentpath.Dirs) error {
	sessions := &session.Manager{SessionsDir: filepath.Join(d.Data, agentpath.SessionsDir), RuntimeDir: d.Runtime, Log: hclog.NewNullLogger()}
	stored, err := sessions.OrderOutput(c.Arg(0))
	if errors.Is(err, session.ErrNotFound) {
		return fault.New(fault.NotFound, wire.CodeNotFound, "this machine has no output for the order %s", c.Arg(0))
	}
	if err != nil {
		return err
	}

	cursor := stored.Cursor(0)
	defer cursor.Close()

	for {
		chunk, ok, err := cursor.Next(outputspool.MaxRecord)
		switch {
		case err != nil || !ok:
			return err
		case chunk.Data == nil:
			c.Notef("agentd: %d bytes of output are missing because the machine deleted them", chunk.LostEndOffset-chunk.Offset)
		case chunk.Stream == outputspool.Stderr:
			_, err = c.Stderr.Raw().Write(chunk.Data)
		default:
			_, err = c.Stdout.Raw().Write(chunk.Data)
		}
		if err != nil {
			return err
		}
	}
}
