package command

import (
	"context"

	"fleet.example/fleet/core/protocol/wire"
)

// WithJSONDone gives --json to a command that has no document of its own. With that flag, the command's text goes to
// standard error, and a success prints wire.CommandDone.
func WithJSONDone(cmd *Command) *Command {
	run := cmd.Run
	cmd.Flags = JSONFlags(false).With(cmd.Flags...)
	cmd.Run = func(ctx context.Context, c *Call) error {
		if !c.JSON {
			return run(ctx, c)
		}
		asNotes := *c
		asNotes.Stdout = c.Stderr
		if err := run(ctx, &asNotes); err != nil {
			return err
		}
		return c.PrintJSON(wire.CommandDone{Schema: wire.SchemaDone, Command: fullName(c.invocation.commandPath)})
	}

	return cmd
}
