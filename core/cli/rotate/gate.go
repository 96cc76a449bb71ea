package rotate

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/ask"
)

func gateCommand() *command.Command {
	var opts rolloutOptions
	return &command.Command{
		Name:    "gate",
		Args:    "[--leave MACHINE…]",
		Summary: "rotate the gate token of all machines",
		Help: `The plane creates the next version of the token. The rotation has four steps:

  widen   the plane accepts both versions
  roll    machines fetch the new version with their checks
  prove   nobody has used the old version for longer than the slowest interval
  narrow  the plane refuses and erases the old version

The plane continues the rotation even if you interrupt this command. Run it again to
follow the rotation.

The plane does not start the last step while a machine still uses the old version. fleet
lists these stragglers. Bring them back, delete them, or name them with --leave. A machine
that you name with --leave fetches the new token by itself when it is back. For unknown
callers, fleet lists the path that they call. Name that path with --leave.

If --timeout ends first, the exit code is 8 and the rotation continues. This command needs an
owner, or an owner's token with the scopes read and rotate.`,
		Flags: command.JSONFlags(true).With(opts.flags()...),
		Max:   -1,
		Run:   func(ctx context.Context, c *command.Call) error { return runGate(ctx, c, opts) },
	}
}

func runGate(ctx context.Context, c *command.Call, opts rolloutOptions) error {
	if err := opts.check(c, wire.MaterialGate); err != nil {
		return err
	}
	client, err := ask.Connect(c)
	if err != nil {
		return err
	}
	defer client.Close()
	return runRollout(ctx, silenced(c, opts.quiet), client, gateMover{}, opts)
}

// gateMover is the mover for the gate token. The plane generates the new token itself.
type gateMover struct{}

func (gateMover) kind() string { return wire.MaterialGate }

func (gateMover) begin(context.Context, fetchRotation, *wire.RotationRequest) (bool, error) {
	return false, nil
}

func (gateMover) abort(context.Context, fetchRotation, *wire.RotationRequest) error { return nil }

func (gateMover) observe(context.Context, wire.MaterialRotation) {}

func (gateMover) record(context.Context, wire.MaterialRotation) error { return nil }
