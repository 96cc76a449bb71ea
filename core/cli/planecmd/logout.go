package planecmd

import (
	"context"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/mux"
)

// forget closes any shared SSH connections to the given plane's machines.
func forget(ctx context.Context, c *command.Call, plane string) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	o, err := mux.OptionsOf(c)
	if err != nil {
		return
	}
	if s, err := mux.Running(ctx, o); s != nil && err == nil {
		s.AskAsIs(ctx, mux.Hello{Op: mux.OpForget, Plane: plane})
	}
}
