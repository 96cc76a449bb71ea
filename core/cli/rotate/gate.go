package rotate

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/rotation"
)

type gateOptions struct {
	rolloutOptions
	skipAbsent bool
}

func gateCommand() *command.Command {
	var opts gateOptions
	return &command.Command{
		Name:      "gate",
		ArgsUsage: "[--leave MACHINE…]",
		Summary:   "rotate the gate token of all machines",
		Help: `The plane creates the next version of the token. The rotation has four steps:

  widen   the plane accepts both versions
  roll    machines fetch the new version when they check in
  prove   the old version goes unused for longer than the slowest interval
  narrow  the plane refuses and erases the old version

The plane continues the rotation even if you interrupt this command. Run it again to
follow the rotation.

The plane does not start the last step while any machine still uses the old version. fleet lists
these stragglers: bring them back online, delete them, or skip them with --leave. A skipped
machine fetches the new token automatically when it returns. For unknown callers, fleet lists
the path they request, which you can also pass to --leave. --leave-absent is useful under cron,
because it also skips machines that go offline during the rotation.

Images and admission files that contain a join token keep working. Before it starts, fleet lists
those that do not.

If --timeout expires first, the exit code is 8 and the rotation continues. This command requires
the owner role, or an owner's token with the read and rotate scopes.`,
		Flags: command.JSONFlags(true).With(opts.flags()...).With(
			command.Bool(&opts.skipAbsent, "leave-absent", "do not wait for machines that are offline"),
		),
		MaxArgs: -1,
		Run:     factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runGate(ctx, c, opts) }),
	}
}

func runGate(ctx context.Context, c *factory.Call, opts gateOptions) error {
	if err := opts.check(c.Call, wire.MaterialGate); err != nil {
		return err
	}
	if opts.skipAbsent && (opts.statusOnly || opts.abort) {
		return fault.Usagef("--leave-absent has no effect with --status or --abort")
	}

	plane, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	files := warnOfOutdatedJoinFiles(ctx, c, plane, client, wire.MaterialGate, opts.rolloutOptions)
	req := opts.request(c.Call, wire.MaterialGate)
	req.SkipsStraggler = func(s wire.RotationStraggler) bool {
		isLeftAbsent := opts.skipAbsent && rotation.IsAbsentMachine(s)
		return isLeftAbsent || files.HasJoinToken(s.Machine)
	}

	quiet := silenceIfQuiet(c, opts.quiet)
	deps := factory.RotationDeps(quiet, plane, client, "")
	deps.Warnings = c
	_, err = opts.runAndPrint(ctx, quiet.Call, deps, req)
	return err
}
