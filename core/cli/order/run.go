package order

import (
	"cmp"
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/reach"
)

type runOptions struct {
	orderOptions
	detach bool
	group  bool
}

var runSpec = fanout.Spec{Does: "run the command", Cheap: true, Paced: true}

func runCommand(via reach.Reach) *command.Command {
	opts := new(runOptions)
	return &command.Command{
		Name:    "run",
		Args:    "MACHINE…|SELECTOR -- CMD…",
		Summary: "run a command or script on machines, now or when they are back",
		Help: `fleet leaves a signed order for each machine at the plane, so a machine needs neither SSH nor
to be online. The orders are one batch. A machine runs them one after another, in the sequence
of their submission. It starts CMD without a shell. With --script, it runs the file with its #!
line, or else with sh. The script and the input of -i can have 256 KiB together.

fleet waits for the machines that are present, and prints their output. It gets the output over
SSH, or else from a depot (fleet help depot). The orders of absent, blocked and silent machines
stay at the plane. An interrupt ends only the waiting. fleet order wait, show, cancel and retry
take the ID of the batch.

--file and --fetch need a depot, can be repeated, and carry up to 2 GiB each. The files arrive in
a private directory, $FLEET_FILES, which is removed at the end. The command starts there, unless
--dir or -w is given. If they do not arrive, the exit code is 125.

The plane paces the batch, also after fleet has ended. A failed canary cancels the rest. Without
--parallel, --max-failed N starts on N machines, and allows one more for each success. An absent
machine takes no place. One that goes silent counts as failed until it reports.

TIME is a duration from now, a local date and time, or RFC 3339. The machine itself checks
--not-before and --expires. --repair overrides disk_floor, memory_floor and groups_changed, but
not a wrong clock, a drain or a suspected clone. With the same --id, a repeated command runs only
on the machines that do not have the order.

The exit code is 0 if all succeeded, 3 if some failed, and 8 if none failed and some still wait.
With one machine that has run the command, it is that of the command.

--jsonl prints output and results as fleet exec does. --json prints one document, with up to
1 MiB of "stdout" and of "stderr" for each machine. An order that has not ended has the status
"waiting". The summary has the ID in "batch".

A program named fleet-run on your PATH replaces this command. fleet order run is then the same
as this command.`,
		Max:         -1,
		Rest:        command.RestRequired,
		ArgFlags:    fanout.Selectors(),
		Program:     command.Flags{opts.scriptFlag()},
		Replaceable: true,
		Flags: slices.Concat(
			command.JSONFlags(true),
			opts.flags(time.Hour, "end the command after it has run for `D`; 0 means no limit"),
			command.Flags{command.Bool(&opts.detach, "detach", "print the ID of the batch and do not wait"), fanout.GroupFlag(&opts.group)},
			runSpec.Flags(),
		),
		Run: func(ctx context.Context, c *command.Call) error { return runRun(ctx, c, via, opts) },
	}
}

// hiddenRunCommand returns fleet order run, which no program on PATH can replace.
func hiddenRunCommand(via reach.Reach) *command.Command {
	cmd := runCommand(via)
	cmd.Replaceable = false
	cmd.Hidden = true
	return cmd
}

func runRun(ctx context.Context, c *command.Call, via reach.Reach, opts *runOptions) error {
	selection, err := runSpec.Parse(c)
	if err != nil {
		return err
	}
	if err := cmp.Or(opts.check(), fanout.CheckGroup(c, opts.group)); err != nil {
		return err
	}
	job, err := opts.job(c, time.Now())
	if err != nil {
		return err
	}
	o, err := batch.Open(c, via, opts.signKey)
	if err != nil {
		return err
	}
	defer o.Close()
	if job.Machines, err = selection.Machines(ctx, c, o.FindMachine); err != nil {
		return err
	}
	if len(job.Machines) == 0 {
		return fault.New(fault.NotFound, wire.CodeNotFound, "the selector matches no machine").WithHint("fleet ls lists the machines")
	}
	if selection.DryRun {
		return selection.Each(ctx, c, job.Machines, nil, nil)
	}

	id := cmp.Or(opts.id, wire.NewOrderID())
	job.FirstOrder = id
	if opts.idSet {
		person, err := o.Person(ctx)
		if err != nil {
			return err
		}
		job.FirstOrder = batch.FirstOrderID(id, person)
	}
	job.Filter = selection.Filter()
	job.Work.InTurn = !opts.repair
	members, err := o.Submit(ctx, batch.Request{Batch: id, Pacing: opts.pacing.value(), Needs: "fleet run", Jobs: []batch.Job{job}})
	if err != nil {
		return err
	}
	if len(opts.fetch) > 0 && !c.WantsJSON() {
		c.Notef("fleet: to store the fetched files: fleet order output %s --to DIR", command.Quote(id))
	}
	o.Group = opts.group
	return o.Follow(ctx, id, members, selection.Many(), opts.detach)
}
