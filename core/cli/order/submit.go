package order

import (
	"context"
	"errors"
	"slices"

	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
)

var orderSubmitSpec = fanout.CommandSpec{DryRunVerb: "submit the order", NeedsMatch: true, StartsAllAtOnce: true, PacedByPlane: true}

func submitCommand(via reach.Reach) *command.Command {
	opts := &runOptions{isSubmitCommand: true}
	return &command.Command{
		Name:      "submit",
		HelpGroup: command.AdvancedGroup,
		ArgsUsage: "MACHINE…|SELECTOR -- CMD…",
		Summary:   "queue a command for a machine",
		Help: `fleet signs the order with your login key, or with --sign-key, encrypts it for the machine, and
prints the order ID. With a selector, it submits a batch with one order per machine. Unlike with
fleet run, the order has no time limit and does not wait for earlier orders.

The machine runs CMD without a shell, in the same environment as a session. With --script, it
runs the file using its #! line, or sh if there is none. With -i, the order includes standard
input. The script and the input are limited to 256 KiB in total. To run a script with an
argument:

  fleet order submit laptop --script backup.sh -- /home

--expires is the deadline for the machine to fetch the order. TIME is a duration from now, a
local date and time, or an RFC 3339 timestamp. --timeout limits how long the command runs: it
then gets SIGTERM, followed by SIGKILL ten seconds later.

With --id, the command is safe to repeat, because a machine can have only one order with a given
ID. The plane refuses the same ID with a different command. Repeating an order that was refused,
was cancelled or has expired is an error.

With --replaces, an order cancels any waiting orders with the same KEY, so a nightly job runs
only once on a machine that was off for a week. With --alone, an order waits until nothing else
is running on the machine, and only --repair orders can start until it finishes.

The plane enforces --canary, --parallel and --max-failed even after fleet exits. See fleet help
rollouts, which also explains --verify, --soak, --undo and --reboot.

With --wait, fleet waits for the command to finish and exits with its exit code, or with 255 if
the command did not run or fleet itself failed.`,
		MaxArgs:            -1,
		RestMode:           command.RestRequired,
		FlagsReplacingArgs: fanout.SelectionFlags(),
		FlagsNamingProgram: command.Flags{opts.scriptFlag(), opts.fetchFlag()},
		Flags: slices.Concat(
			command.JSONFlags(true),
			opts.flags(0, "stop the command after it has run for `D`"),
			command.Flags{command.Bool(&opts.wait, "wait", "wait for the command to finish"), releasecmd.YesFlag(&opts.yes)},
			orderSubmitSpec.Flags(),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error {
			spec := orderSubmitSpec
			if opts.wait {
				spec.FailureExitCode = fault.ExecFailure
			}
			return opts.withExecFailureExit(opts.run(ctx, c, via, spec))
		}),
	}
}

// withExecFailureExit distinguishes fleet's own errors from the exit code of the order's command, if fleet waits for that.
func (opts *runOptions) withExecFailureExit(err error) error {
	f := fault.Of(err)
	if err == nil || !opts.wait {
		return err
	}
	if errors.As(err, new(*command.SilentExit)) || f.ExitStatus == fault.Usage || f.ExitStatus == fault.Interrupted {
		return err
	}
	f.ExitStatus = fault.ExecFailure
	return f
}

// checkSubmitCommandFlags rejects what only fleet order submit does not allow. "many" says that a selector chooses the machines.
func (opts *runOptions) checkSubmitCommandFlags(many bool) error {
	switch {
	case !opts.isSubmitCommand:
	case opts.timeoutSet && opts.commandTimeout == 0:
		return fault.Usagef("--timeout must be at least 1s")
	case !many && opts.pacing.MaxFailedGiven:
		return fault.Usagef("--max-failed needs a selector or --all")
	case !many && opts.pacing.HasLimits():
		return fault.Usagef("--canary and --parallel need a selector or --all")
	}
	return nil
}
