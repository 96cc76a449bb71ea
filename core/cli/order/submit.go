package order

import (
	"context"
	"errors"
	"slices"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
)

var orderSubmitSpec = fanout.Spec{Does: "submit the order", Acts: true, Cheap: true, Paced: true}

func submitCommand(via reach.Reach) *command.Command {
	opts := &runOptions{submitOnly: true}
	return &command.Command{
		Name:    "submit",
		Group:   command.Advanced,
		Args:    "MACHINE…|SELECTOR -- CMD…",
		Summary: "leave a command for a machine",
		Help: `fleet signs the order with the SSH key of your login, or with --sign-key, and encrypts it for
the machine. It prints the ID of the order. A selector submits a batch, with one order for each
machine. Unlike with fleet run, an order has no time limit and does not wait for earlier orders.

The machine starts CMD without a shell, in the environment of a session. With --script, it runs
the file with its #! line, or else with sh. With -i, the order contains standard input. The
script and the input can have 256 KiB together. To run a script with an argument:

  fleet order submit laptop --script backup.sh -- /home

--expires is the time by which the machine must have fetched the order. TIME is a duration from
now, a local date and time, or RFC 3339. --timeout limits how long the command runs: it gets
SIGTERM, and SIGKILL ten seconds later.

With --id, you can repeat the command safely: a machine has only one order with this ID. If
you submit it again with another command, the plane refuses it. If the order was refused or
cancelled or has expired, repeating it is an error.

With --replaces, an order cancels the waiting orders with the same KEY. A nightly job
therefore runs once after the machine was off for a week. With --alone, an order waits until
nothing else runs on the machine. Until it ends, only an order with --repair can start there.

The plane applies --canary, --parallel and --max-failed, also after fleet has ended: see fleet
help rollouts, which also explains --verify, --soak, --undo and --reboot.

With --wait, fleet waits until the command has ended. The exit code is then that of the
command, or 255 if it did not run or fleet itself failed.`,
		Max:      -1,
		Rest:     command.RestRequired,
		ArgFlags: fanout.Selectors(),
		Program:  command.Flags{opts.scriptFlag(), opts.fetchFlag()},
		Flags: slices.Concat(
			command.JSONFlags(true),
			opts.flags(0, "end the command after it has run for `D`"),
			command.Flags{command.Bool(&opts.wait, "wait", "wait until the command has ended"), releasecmd.YesFlag(&opts.yes)},
			orderSubmitSpec.Flags(),
		),
		Run: factory.Run(func(ctx context.Context, c *factory.Call) error {
			spec := orderSubmitSpec
			if opts.wait {
				spec.FailureExit = fault.ExecFailure
			}
			return opts.ownFailure(opts.run(ctx, c, via, spec))
		}),
	}
}

// ownFailure distinguishes fleet's own errors from the exit code of the order's command, if fleet waits for that.
func (opts *runOptions) ownFailure(err error) error {
	f := fault.Of(err)
	if err == nil || !opts.wait || errors.As(err, new(*command.Exit)) || f.Exit == fault.Usage || f.Exit == fault.Interrupted {
		return err
	}
	f.Exit = fault.ExecFailure
	return f
}

// checkSubmit rejects what only fleet order submit does not allow. "many" says that a selector chooses the machines.
func (opts *runOptions) checkSubmit(many bool) error {
	switch {
	case !opts.submitOnly:
	case opts.timeoutSet && opts.timeout == 0:
		return fault.Usagef("--timeout must be at least 1s")
	case !many && opts.pacing.MaxFailedGiven:
		return fault.Usagef("--max-failed needs a selector or --all")
	case !many && opts.pacing.Paces():
		return fault.Usagef("--canary and --parallel need a selector or --all")
	}
	return nil
}
