package mux

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/mux"
)

func startCommand() *command.Command {
	return &command.Command{
		Name:    "start",
		Summary: "start the process that shares connections",
		Flags:   command.JSONFlags(false),
		Run:     factory.AdaptRun(runStart),
	}
}

func runStart(ctx context.Context, c *factory.Call) error {
	o, err := mux.OptionsOf(c)
	if err != nil {
		return err
	}

	o.Private = false
	o.MayStartShared = true
	s, err := mux.Open(ctx, o)
	if err != nil {
		return err
	}
	defer s.Close()

	a, err := s.Call(ctx, mux.Hello{Op: mux.OpStatus})
	if err != nil {
		return err
	}

	return printMuxStatus(c.Call, a.MuxStatus)
}
