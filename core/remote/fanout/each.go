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

// Done is a machine's successful result.
type Done struct {
	lookup.Machine
	Outcome
}

// Each calls do() for each machine and prints one result line per machine. If "table" is not nil, the
// successful results are instead passed to table() at the end.
func (s *Selection) Each(ctx context.Context, c *factory.Call, machines []lookup.Machine, do Do, table func([]Done) error) error {
	if s.Spec.ChangesTeam {
		c.AtEnd(c.Signals(make(chan os.Signal, 1), syscall.SIGPIPE)) // a closed output must not prevent the signature
	}

	if s.DryRun && !s.Spec.Previews {
		do, table = s.wouldDo, nil
	}
	if !s.Many() {
		return s.single(ctx, c, machines[0], do)
	}
	return s.each(WithSelected(ctx, machines), c, machines, do, table)
}

type selectedKey struct{}

// WithSelected returns a context for which Selected returns the machines.
func WithSelected(ctx context.Context, machines []lookup.Machine) context.Context {
	return context.WithValue(ctx, selectedKey{}, machines)
}

// Selected returns the list of machines for which Each has called a Do function with ctx. It is nil for a single machine.
func Selected(ctx context.Context) []lookup.Machine {
	machines, _ := ctx.Value(selectedKey{}).([]lookup.Machine)
	return machines
}

// Over is like Each, but for hosts that may not have an agent yet. If standard output is not a terminal, the
// output format defaults to JSON Lines.
func (s Spec) Over(ctx context.Context, c *command.Call, pace Pace, machines []lookup.Machine, do Do) error {
	if err := pace.check(false); err != nil {
		return err
	}
	sel := &Selection{Pace: pace, Spec: s, many: true, strict: c.Strict, Quiet: s.Quiet}
	if s.Quiet {
		return sel.Each(ctx, factory.CallOf(c), machines, do, func([]Done) error { return nil })
	}

	call := *c
	call.JSONLines = c.JSONLines || (!c.JSON && !command.IsTerminal(c.Stdout))
	return sel.Each(ctx, factory.CallOf(&call), machines, do, nil)
}

// wouldDo is the Do function for a dry run. It describes the action without connecting.
func (s *Selection) wouldDo(_ context.Context, o *One) (Outcome, error) {
	if s.Spec.Linked && o.Link == nil && !o.Relayed && !cmdflags.RelayOptionsOf(o.Call.Call).ViaDepot {
		return Outcome{}, NoDestination(o.Call, o.Machine)
	}
	description := "would " + s.Spec.Does
	return Outcome{Description: description, Show: func(c *command.Call) error {
		_, err := c.Stdout.Printf("%s  %s\n", o.Label(), description)
		return err
	}}, nil
}

// resultDoc is the JSON document with the schema fleet.result/v1. It is the default --json output for a
// command that runs on a single machine.
type resultDoc struct {
	Schema string `json:"schema"`
	wire.Result
}

// single calls do() when the command line names exactly one machine.
func (s *Selection) single(ctx context.Context, c *factory.Call, m lookup.Machine, do Do) error {
	o := Alone(c, m)
	flush := func() error { return nil }
	streams := s.Spec.Streams && c.JSONLines
	if streams {
		out, errOut := &lines{
			render: outputs(m, wire.StreamStdout, c.Strict),
			out:    c.Stdout.Raw(),
		}, &lines{render: outputs(m, wire.StreamStderr, c.Strict), out: c.Stdout.Raw()}
		o.Out, o.Err = out, errOut
		flush = func() error { return errors.Join(out.Flush(), errOut.Flush()) }
	}

	what, err := do(ctx, o)
	if ferr := flush(); ferr != nil {
		return ferr
	}

	res := documentOf(m, s.resultOf(what, err))
	if s.DryRun {
		res.Status = wire.StatusDryRun
	}

	var printed error
	switch {
	case streams:
		printed = c.Print(res)
	case c.WantsJSON() && what.Document != nil:
		printed = c.Print(res.Document)
	case err != nil || what.Exit != 0 || what.Printed:
	case c.WantsJSON():
		printed = c.Print(resultDoc{wire.SchemaResult, res})
	case what.Show != nil:
		printed = what.Show(c.Call)
	default:
		c.Notef("%s: %s", m.Label(), what.Description)
	}

	switch {
	case errors.Is(printed, syscall.EPIPE) && err == nil:
		return &command.Exit{Status: 128 + int(syscall.SIGPIPE)}
	case printed != nil:
		return printed
	case err != nil:
		return err
	case what.Exit != 0:
		return &command.Exit{Status: what.Exit}
	}

	return nil
}

// resultOf returns the result of the work on one machine.
func (s *Selection) resultOf(what Outcome, err error) Result {
	if f := fault.Of(err); f != nil && s.Spec.FailureExit != 0 {
		f.Exit = command.ReplaceExit(f.Exit, s.Spec.FailureExit, s.strict)
		err = f
	}
	if s.DryRun && err == nil && what.Exit == 0 {
		what.Status = wire.StatusDryRun
	}
	return Result{Outcome: what, Err: err}
}

// each is Each for a list of machines.
func (s *Selection) each(ctx context.Context, c *factory.Call, machines []lookup.Machine, do Do, table func([]Done) error) error {
	if s.Spec.Streams && s.Spec.Ends { // other commands run no sessions, so a hangup terminates them
		var stop func()
		ctx, stop = untilSignal(ctx, c.Call)
		defer stop()
	}

	layout := Layout{
		Prefixed:  true,
		Group:     s.Group,
		Streams:   s.Spec.Streams && (!c.JSON || s.Spec.Ends),
		Live:      !s.Spec.Streams || s.Spec.Ends,
		Successes: AsSorted,
	}

	switch {
	case table != nil:
		layout.Successes = NoSuccesses
	case s.DryRun:
	case s.Spec.Streams, slices.ContainsFunc(machines, func(m lookup.Machine) bool { return m.Relayed }):
		layout.Successes = AsArrived
	}

	report := NewReport(c, machines, layout)
	r := s.newRun(report, do)
	switch {
	case s.DryRun:
		r.pacer.Parallel = 1 // so that the results are printed in order
	case s.Spec.Cheap:
		r.pacer.Parallel = noLimit
	}

	r.run(ctx, startOrder(machines))
	err := report.Conclude(Ending{Text: func(c *command.Call, left Left) error {
		if table != nil {
			if err := table(report.successes()); err != nil {
				return err
			}
		}
		s.printSummary(c, left, len(machines))
		return nil
	}})

	switch sum := report.Counts(); {
	case errors.Is(err, syscall.EPIPE): // the reader has closed the pipe, as head(1) does
		return &command.Exit{Status: 128 + int(syscall.SIGPIPE)}
	case err != nil:
		return err
	case ctx.Err() != nil && sum.OK < len(machines):
		return ctx.Err()
	case sum.Failed > 0 && !slices.ContainsFunc(report.Results(), s.isBroken):
		return &command.Exit{Status: fault.NotYet}
	case sum.Failed > 0:
		return &command.Exit{Status: fault.Partial}
	}

	return nil
}

// startOrder returns the indexes of the machines in the order in which they start. Relayed machines come last, because
// each occupies a slot of --parallel while it waits for its check-in.
func startOrder(machines []lookup.Machine) []int {
	var first, last []int
	for i, m := range machines {
		if m.Relayed {
			last = append(last, i)
		} else {
			first = append(first, i)
		}
	}
	return append(first, last...)
}

// isBroken reports whether a result makes the exit code fault.Partial. A time limit does not in strict mode, or if the
// command waits for machines.
func (s *Selection) isBroken(r wire.Result) bool {
	switch {
	case r.OK, r.Status == wire.StatusNotBegun:
		return false
	case r.Error == nil, r.Status == wire.StatusDeferred:
		return true
	case s.strict:
		return r.Error.Exit != fault.NotYet
	}
	return !s.Spec.Waits || r.Error.Code != "not_yet"
}

// printSummary names the machines that are left to do. The counts come last, where scripts expect them.
func (s *Selection) printSummary(c *command.Call, left Left, machines int) {
	if s.Quiet && (machines > 0 || s.IgnoreMissing) && len(left.Failed)+len(left.NotBegun) == 0 {
		return
	}

	left.PrintFailed(c)
	s.adviseRepeat(c, left)
	text := left.Counts
	if s.Spec.Counts != "" {
		text = s.Spec.Counts + ": " + text
	}
	if s.DryRun {
		text = "dry run, nothing was done: " + text
	}

	if machines == 0 {
		text = "no machines"
	}
	c.Notef("%s", text)
}

// WhereReached calls do() for the machines of a report that SSH reaches, and paces them as the plane paces a batch.
// "order" has the indexes of the machines, in the sequence in which they start.
//
// It returns the machines that have no link, or for which do() has failed with fault.Unreachable. They have no result
// yet. If failures have ended the command, it reports them as not begun instead. It also returns how many failures count
// toward --max-failed.
func (s *Selection) WhereReached(ctx context.Context, report *Report, order []int, do Do) (unreached []int, failures int) {
	r := s.newRun(report, do)
	r.pacer.gradual = !s.ParallelGiven
	r.returnsUnreached = true
	r.run(ctx, order)
	return r.unreached, r.pacer.failed
}
