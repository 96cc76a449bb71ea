package factory

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/lookup"
)

// Call is one invocation of a command of fleet, with its Factory.
type Call struct {
	*command.Call
	Factory *Factory
}

// Run makes a function the Run of a command.Command. In strict mode, its context accepts only exact machine names.
func Run(run func(context.Context, *Call) error) func(context.Context, *command.Call) error {
	return func(ctx context.Context, c *command.Call) error {
		if c.Strict {
			ctx = lookup.Exactly(ctx)
		}
		return run(ctx, CallOf(c))
	}
}

// CallOf is the border to package command, which all programs share and which therefore cannot know the Factory. It also takes
// a changed copy of a call. A call that runs no command, as in completion, gets a new Factory.
func CallOf(c *command.Call) *Call {
	f, has := c.Resources.(*Factory)
	if !has {
		f = New(c)
	}
	return &Call{Call: c, Factory: f}
}
