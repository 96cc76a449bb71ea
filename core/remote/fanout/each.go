package fanout

import (
	"context"
	"errors"
	"os"
	"slices"
	"syscall"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

// Success is a machine's successful result.
type Success struct {
	lookup.Machine
	Outcome
}

// RunEach calls do() for each machine and prints one result line per machine. If "table" is not nil, the
// successful results are instead passed to table() at the end.
func (s *Selection) RunEach(ctx context.Context, c *factory.Call, machines []lookup.Machine, do MachineFunc, table func([]Success) error) error {
	if s.Spec.QueuesTeamChanges {
		c.AtEnd(c.NotifySignals(make(chan os.Signal, 1), syscall.SIGPIPE)) // a closed output must not prevent the signature
	}

	if s.DryRun && !s.Spec.HandlesDryRun {
		do, table = s.dryRunOutcome, nil
	}
	if !s.PrintsList() {
		return s.runSingle(ctx, c, machines[0], do)
	}
	return s.runMany(WithSelectedMachines(ctx, machines), c, machines, do, table)
}

type selectedMachinesKey struct{}

// WithSelectedMachines returns a context for which SelectedMachines returns the machines.
func WithSelectedMachines(ctx context.Context, machines []lookup.Machine) context.Context {
	return context.WithValue(ctx, selectedMachinesKey{}, machines)
}

// SelectedMachines returns the list of machines for which RunEach has called a MachineFunc with ctx. It is nil for a single
// machine.
func SelectedMachines(ctx context.Context) []lookup.Machine {
	machines, _ := ctx.Value(selectedMachinesKey{}).([]lookup.Machine)
	return machines
}

// RunEachHost is like RunEach, but for hosts that may not have an agent yet. If standard output is not a terminal, the
// output format defaults to JSON Lines.
func (s CommandSpec) RunEachHost(ctx context.Context, c *command.Call, pace Pace, machines []lookup.Machine, do MachineFunc) error {
	if err := pace.check(false); err != nil {
		return err
	}
	sel := &Selection{Pace: pace, Spec: s, printsList: true, strict: c.Strict, Quiet: s.Quiet}
	if s.Quiet {
		return sel.RunEach(ctx, factory.CallOf(c), machines, do, func([]Success) error { return nil })
	}

	call := *c
	feedsProgram := !c.JSON && !command.IsTerminal(c.Stdout)
	call.JSONLines = c.JSONLines || feedsProgram
	return sel.RunEach(ctx, factory.CallOf(&call), machines, do, nil)
}

// dryRunOutcome is the MachineFunc for a dry run. It describes the action without connecting.
func (s *Selection) dryRunOutcome(_ context.Context, o *MachineCall) (Outcome, error) {
	hasNoRoute := o.Link == nil && !o.UsesRelay && !cmdflags.RelayOptionsOf(o.Call.Call).ViaDepot
	if s.Spec.NeedsSSHLink && hasNoRoute {
		return Outcome{}, NoSSHDestinationError(o.Call, o.Machine)
	}
	description := "would " + s.Spec.DryRunVerb
	return Outcome{Description: description, PrintText: func(c *command.Call) error {
		_, err := c.Stdout.Printf("%s  %s\n", o.DisplayName(), description)
		return err
	}}, nil
}

// resultDoc is the JSON document with the schema fleet.result/v1. It is the default --json output for a
// command that runs on a single machine.
type resultDoc struct {
	Schema string `json:"schema"`
	wire.Result
}

// runSingle calls do() when the command line names exactly one machine.
func (s *Selection) runSingle(ctx context.Context, c *factory.Call, m lookup.Machine, do MachineFunc) error {
	o := NewMachineCall(c, m)
	flush := func() error { return nil }
	streams := s.Spec.StreamsOutput && c.JSONLines
	if streams {
		out, errOut := &lineBuffer{
			renderLine: jsonRenderer(m, wire.StreamStdout, c.Strict),
			out:        c.Stdout.Raw(),
		}, &lineBuffer{renderLine: jsonRenderer(m, wire.StreamStderr, c.Strict), out: c.Stdout.Raw()}
		o.RawOut, o.RawErr = out, errOut
		flush = func() error { return errors.Join(out.Flush(), errOut.Flush()) }
	}

	what, err := do(ctx, o)
	if ferr := flush(); ferr != nil {
		return ferr
	}

	res := toWireResult(m, s.resultOf(what, err))
	if s.DryRun {
		res.Status = wire.StatusDryRun
	}

	var printed error
	switch {
	case streams:
		printed = c.PrintJSON(res)
	case c.WantsJSON() && what.JSONDocument != nil:
		printed = c.PrintJSON(res.JSONDocument)
	case err != nil || what.ExitCode != 0 || what.AlreadyPrinted:
	case c.WantsJSON():
		printed = c.PrintJSON(resultDoc{wire.SchemaResult, res})
	case what.PrintText != nil:
		printed = what.PrintText(c.Call)
	default:
		c.Notef("%s: %s", m.DisplayName(), what.Description)
	}

	switch {
	case errors.Is(printed, syscall.EPIPE) && err == nil:
		return &command.SilentExit{Status: 128 + int(syscall.SIGPIPE)}
	case printed != nil:
		return printed
	case err != nil:
		return err
	case what.ExitCode != 0:
		return &command.SilentExit{Status: what.ExitCode}
	}

	return nil
}

// resultOf returns the result of the work on one machine.
func (s *Selection) resultOf(what Outcome, err error) Result {
	if f := fault.Of(err); f != nil && s.Spec.FailureExitCode != 0 {
		f.ExitStatus = command.ApplyFailureExit(f.ExitStatus, s.Spec.FailureExitCode, s.strict)
		err = f
	}
	if s.DryRun && err == nil && what.ExitCode == 0 {
		what.JSONStatus = wire.StatusDryRun
	}
	return Result{Outcome: what, Err: err}
}

// runMany is RunEach for a list of machines.
func (s *Selection) runMany(ctx context.Context, c *factory.Call, machines []lookup.Machine, do MachineFunc, table func([]Success) error) error {
	if s.Spec.StreamsOutput && s.Spec.OutputIsFinite { // other commands run no sessions, so a hangup terminates them
		var stop func()
		ctx, stop = cancelOnSignal(ctx, c.Call)
		defer stop()
	}

	layout := Layout{
		PrefixLines:   true,
		GroupOutput:   s.GroupOutput,
		StreamsOutput: s.Spec.StreamsOutput && (!c.JSON || s.Spec.OutputIsFinite),
		ShowProgress:  !s.Spec.StreamsOutput || s.Spec.OutputIsFinite,
		SuccessStyle:  SuccessesSorted,
	}

	switch {
	case table != nil:
		layout.SuccessStyle = SuccessesOmitted
	case s.DryRun:
	case s.Spec.StreamsOutput, slices.ContainsFunc(machines, func(m lookup.Machine) bool { return m.UsesRelay }):
		layout.SuccessStyle = SuccessesOnArrival
	}

	report := NewReporter(c, machines, layout)
	r := s.newRun(report, do)
	switch {
	case s.DryRun:
		r.pacer.Parallel = 1 // so that the results are printed in order
	case s.Spec.StartsAllAtOnce:
		r.pacer.Parallel = noLimit
	}

	r.run(ctx, indexesRelayedLast(machines))
	err := report.PrintSummary(SummaryOptions{PrintText: func(c *command.Call, unfinished UnsuccessfulMachines) error {
		if table != nil {
			if err := table(report.successes()); err != nil {
				return err
			}
		}
		s.printSummary(c, unfinished, len(machines))
		return nil
	}})

	switch sum := report.Counts(); {
	case errors.Is(err, syscall.EPIPE): // the reader has closed the pipe, as head(1) does
		return &command.SilentExit{Status: 128 + int(syscall.SIGPIPE)}
	case err != nil:
		return err
	case ctx.Err() != nil && sum.OK < len(machines):
		return ctx.Err()
	case sum.Failed > 0 && !slices.ContainsFunc(report.Results(), s.causesPartialExit):
		return &command.SilentExit{Status: fault.NotYet}
	case sum.Failed > 0:
		return &command.SilentExit{Status: fault.Partial}
	}

	return nil
}

// indexesRelayedLast returns the indexes of the machines in the order in which they start. Relayed machines come last, because
// each occupies a slot of --parallel while it waits for its check-in.
func indexesRelayedLast(machines []lookup.Machine) []int {
	var first, last []int
	for i, m := range machines {
		if m.UsesRelay {
			last = append(last, i)
		} else {
			first = append(first, i)
		}
	}
	return append(first, last...)
}

// causesPartialExit reports whether a result makes the exit code fault.Partial. A time limit does not in strict mode, or if the
// command waits for machines.
func (s *Selection) causesPartialExit(r wire.Result) bool {
	switch {
	case r.OK, r.Status == wire.StatusNotBegun:
		return false
	case r.Error == nil, r.Status == wire.StatusDeferred:
		return true
	case s.strict:
		return r.Error.ExitCode != fault.NotYet
	}
	return !s.Spec.WaitsForMachines || r.Error.Code != "not_yet"
}

// printSummary names the machines that are left to do. The counts come last, where scripts expect them.
func (s *Selection) printSummary(c *command.Call, unfinished UnsuccessfulMachines, machines int) {
	allSucceeded := len(unfinished.Failed)+len(unfinished.NotBegun) == 0
	isExpectedCount := machines > 0 || s.IgnoreMissing
	if s.Quiet && isExpectedCount && allSucceeded {
		return
	}

	unfinished.PrintFailedAndNotBegun(c)
	s.printRetryHint(c, unfinished)
	text := unfinished.CountsText
	if s.Spec.SummaryPrefix != "" {
		text = s.Spec.SummaryPrefix + ": " + text
	}
	if s.DryRun {
		text = "dry run, nothing was done: " + text
	}

	if machines == 0 {
		text = "no machines"
	}
	c.Notef("%s", text)
}

// RunEachReachable calls do() for the machines of a report that SSH reaches, and paces them as the plane paces a batch.
// "order" has the indexes of the machines, in the sequence in which they start.
//
// It returns the machines that have no link, or for which do() has failed with fault.Unreachable. They have no result
// yet. If failures have ended the command, it reports them as not begun instead. It also returns how many failures count
// toward --max-failed.
func (s *Selection) RunEachReachable(ctx context.Context, report *Reporter, order []int, do MachineFunc) (unreached []int, failures int) {
	r := s.newRun(report, do)
	r.pacer.rampsUp = !s.ParallelGiven
	r.returnsUnreached = true
	r.run(ctx, order)
	return r.unreachedIndexes, r.pacer.failed
}
