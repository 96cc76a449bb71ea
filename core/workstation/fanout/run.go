package fanout

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// Done is a machine's successful result.
type Done struct {
	Machine
	Outcome
}

// Each calls do() for each machine and prints one result line per machine. If "table" is not nil, the
// successful results are instead passed to table() at the end.
func (s *Selection) Each(ctx context.Context, c *command.Call, machines []Machine, do Do, table func([]Done) error) error {
	if s.DryRun && !s.spec.Previews {
		do, table = s.wouldDo, nil
	}
	if !s.Many() {
		return s.single(ctx, c, machines[0], do)
	}
	r := &run{sel: s, call: c, results: make([]result, len(machines)), table: table, dry: s.DryRun, jsonl: c.JSONLines}
	return r.all(ctx, machines, do)
}

// Over is like Each, but for hosts that may not have an agent yet. If standard output is not a terminal, the
// output format defaults to JSON Lines.
func (s Spec) Over(ctx context.Context, c *command.Call, pace Pace, machines []Machine, do Do) error {
	if err := pace.check(false); err != nil {
		return err
	}
	sel := &Selection{Pace: pace, spec: s, many: true}
	r := &run{sel: sel, call: c, results: make([]result, len(machines)), dry: pace.DryRun,
		jsonl: c.JSONLines || !c.JSON && !command.IsTerminal(c.Stdout)}
	if r.dry && !s.Previews {
		do = sel.wouldDo
	}
	return r.all(ctx, machines, do)
}

// wouldDo is the Do function for a dry run. It describes the action without connecting.
func (s *Selection) wouldDo(_ context.Context, o *One) (Outcome, error) {
	if s.spec.Linked && o.Link == nil {
		return Outcome{}, NoDestination(o.Call, o.Machine)
	}
	words := "would " + s.spec.Does
	return Outcome{Words: words, Show: func(c *command.Call) error {
		_, err := c.Stdout.Printf("%s  %s\n", o.Label(), words)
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
func (s *Selection) single(ctx context.Context, c *command.Call, m Machine, do Do) error {
	o := Alone(c, m)
	flush := func() error { return nil }
	streams := s.spec.Streams && c.JSONLines
	if streams {
		out, errOut := &lines{render: outputs(m, wire.StreamStdout), out: c.Stdout.Raw()}, &lines{render: outputs(m, wire.StreamStderr), out: c.Stdout.Raw()}
		o.Out, o.Err = out, errOut
		flush = func() error { return errors.Join(out.Flush(), errOut.Flush()) }
	}
	what, err := do(ctx, o)
	if ferr := flush(); ferr != nil {
		return ferr
	}
	res := s.result(m, what, err)
	if s.DryRun {
		res.Status = wire.StatusDryRun
	}
	var printed error
	switch {
	case streams:
		printed = c.Print(res)
	case c.WantsJSON() && what.Document != nil:
		printed = c.Print(what.Document)
	case err != nil || what.Exit != 0 || what.Printed:
	case c.WantsJSON():
		printed = c.Print(resultDoc{wire.SchemaResult, res})
	case what.Show != nil:
		printed = what.Show(c)
	default:
		c.Notef("%s: %s", m.Label(), what.Words)
	}
	switch {
	case printed != nil:
		return printed
	case err != nil:
		return err
	case what.Exit != 0:
		return &command.Exit{Status: what.Exit}
	}
	return nil
}

func (s *Selection) result(m Machine, what Outcome, err error) wire.Result {
	r := wire.Result{Machine: m.ID, Name: m.Name, OK: err == nil && what.Exit == 0, Exit: what.Exit, Status: what.Status, Document: what.Document, Changes: what.Changes}
	if f := fault.Of(err); f != nil {
		r.Exit = f.Exit
		if s.spec.FailureExit != 0 && f.Exit != fault.Usage && f.Exit != fault.Interrupted {
			r.Exit = s.spec.FailureExit
		}
		r.Error = &wire.CLIErrorDetail{Code: f.Code, Message: f.Msg, Hint: f.Hint, Exit: r.Exit}
	}
	return r
}

// result holds the outcome for one machine until it is printed.
type result struct {
	m    Machine
	what Outcome
	res  wire.Result
	is   bool // true once the result is set
}

// run holds the state of one command while it runs on multiple machines.
type run struct {
	sel   *Selection
	call  *command.Call
	table func([]Done) error
	dry   bool
	jsonl bool
	end   context.CancelFunc
	// causes takes the mutex below when it prints, so nobody calls it while holding that mutex.
	causes Causes
	groups Groups

	mu        sync.Mutex // guards the fields below, standard output and standard error
	results   []result
	shown     int // number of results that were printed
	sum       wire.Summary
	broken    error // set if a write to standard output failed
	labels    map[string]int
	width     int // width of the name column
	progress  bool
	running   map[int]string // the labels of the machines that are being worked on
	meterText string
}

// errStopped means that the command did not start on a machine, or was canceled there.
var errStopped = errors.New("stopped early")

func (r *run) all(ctx context.Context, machines []Machine, do Do) error {
	within, cancel := context.WithCancel(ctx)
	defer cancel()
	r.end = cancel
	r.sum.Schema = wire.SchemaSummary
	r.progress = command.IsTerminal(r.call.Stderr) && r.call.Getenv("TERM") != "dumb" && !r.call.WantsJSON() && !r.jsonl && (!r.sel.spec.Streams || r.sel.spec.Ends)
	r.running = map[int]string{}
	r.causes.Print = func(text []byte) { shared{r, r.note}.Write(text) }
	r.labels = map[string]int{}
	for _, m := range machines {
		r.labels[m.Name]++
	}
	for _, m := range machines {
		r.width = max(r.width, min(utf8.RuneCountInString(r.label(m)), widest))
	}
	finished := make(chan struct{})
	var reminder sync.WaitGroup
	if r.sel.spec.Ends {
		reminder.Go(func() { r.nameSurvivors(ctx, finished) })
	}
	var group errgroup.Group
	switch {
	case r.dry:
		group.SetLimit(1) // run sequentially, so that a dry run prints its results in order
	case !r.sel.spec.Cheap:
		group.SetLimit(r.sel.Parallel)
	}
	for i, m := range machines {
		group.Go(func() error {
			if r.stopped(ctx) {
				r.finish(i, m, Outcome{}, errStopped)
				return nil
			}
			r.begin(i, m)
			o, flush := r.part(m)
			what, err := do(within, o)
			// Flush the machine's output before printing its result.
			if ferr := flush(); ferr != nil && err == nil {
				err = ferr
			}
			if err != nil && ctx.Err() == nil && within.Err() != nil {
				err = errStopped
			}
			r.noteFailure(r.finish(i, m, what, err), o.Cause)
			return nil
		})
	}
	group.Wait()
	close(finished)
	reminder.Wait()
	r.groups.Print(shared{r, r.print}, shared{r, r.note}) // r.broken records a failed write
	r.causes.Flush()
	return r.conclude(ctx)
}

// begin adds a machine to the progress line.
func (r *run) begin(i int, m Machine) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running[i] = r.label(m)
	r.redrawMeter()
}

// noteFailure reports a failed result as text. Only the summary mentions the machines that were not begun.
func (r *run) noteFailure(done result, cause *ExitCause) {
	if done.res.OK || done.res.Status == wire.StatusNotBegun || r.jsonl || r.call.JSON {
		return
	}
	failure := Failure{Machine: done.m, Label: r.label(done.m), Message: fmt.Sprintf("exit status %d", done.res.Exit)}
	if err := done.res.Error; err != nil {
		failure.Message = err.Message
		failure.Hint = err.Hint
	} else if cause.Message != "" {
		failure.Message = fmt.Sprintf("%s (%s)", cause.Message, failure.Message)
		failure.Hint = cause.Hint
	}
	r.causes.Add(failure)
}

// stopped reports whether the command must not start on further machines.
func (r *run) stopped(ctx context.Context) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return ctx.Err() != nil || r.broken != nil || r.tooMany()
}

func (r *run) tooMany() bool {
	n := r.sel.MaxFailed
	return n > 0 && r.sum.Failed >= n
}

// label returns the name of a machine, or its ID if another selected machine has the same name.
func (r *run) label(m Machine) string {
	if r.labels[m.Name] > 1 {
		return printable.Line(m.ID)
	}
	return m.Label()
}

// shared serializes the writes of all machines to standard output or standard error.
type shared struct {
	r   *run
	put func(p []byte)
}

func (s shared) Write(p []byte) (int, error) {
	s.r.mu.Lock()
	defer s.r.mu.Unlock()
	s.put(p)
	if s.r.broken != nil {
		return 0, s.r.broken
	}
	return len(p), nil
}

// print writes whole lines to standard output. It escapes no control characters, so the caller must
// escape them where necessary. The caller holds the mutex.
func (r *run) print(p []byte) {
	if r.broken != nil {
		return
	}
	r.unmeter()
	if _, err := r.call.Stdout.Raw().Write(p); err != nil {
		r.broken = fmt.Errorf("cannot write output: %w", err)
		r.end()
	}
	r.meter()
}

// note writes whole lines to standard error. It escapes no control characters, so the caller must
// escape them where necessary. The caller holds the mutex.
func (r *run) note(p []byte) {
	r.unmeter()
	r.call.Stderr.Raw().Write(p)
	r.meter()
}

// meter prints a temporary progress line, which the next output overwrites.
func (r *run) meter() {
	if r.progress {
		r.call.Stderr.Printf("%s", r.meterText)
	}
}

func (r *run) redrawMeter() {
	r.updateMeter()
	r.unmeter()
	r.meter()
}

func (r *run) unmeter() {
	if r.progress {
		r.call.Stderr.Printf("\r\x1b[K")
	}
}

// part sets up one machine's output streams, and also returns a function that flushes them.
func (r *run) part(m Machine) (*One, func() error) {
	stdout, stderr := shared{r, r.print}, shared{r, r.note}
	label := prefixed(r.label(m))
	call := *r.call
	notes := &lines{render: label, out: stderr}
	out, errOut := &lines{render: label, out: stdout}, &lines{render: label, out: stderr}
	switch {
	case r.sel.spec.Streams && r.jsonl:
		out.render = outputs(m, wire.StreamStdout)
		errOut.render, errOut.out = outputs(m, wire.StreamStderr), stdout
	case r.call.WantsJSON() || r.jsonl:
		out.render = asItIs // each document names its machine, so the lines need no prefix
	}
	var output, errOutput LineWriter = out, errOut
	if r.sel.Group {
		output = r.groups.Out.Writer(r.label(m))
		errOutput = r.groups.Err.Writer(r.label(m))
	}
	call.Stdin = strings.NewReader("")
	call.Stdout = command.NewText(output)
	call.Stderr = command.NewText(notes)
	one := &One{Machine: m, Call: &call, Out: output, Err: errOutput}
	if !r.jsonl && !r.call.JSON {
		one.Cause = new(ExitCause)
	}
	return one, func() error {
		return errors.Join(output.Flush(), errOutput.Flush(), notes.Flush())
	}
}

// finish stores a machine's result. With --jsonl or streamed output, the result is printed at once. With
// --json, conclude prints it later. Otherwise results are printed in machine order, so this one may have to
// wait for earlier machines.
func (r *run) finish(i int, m Machine, what Outcome, err error) result {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == errStopped {
		why := "interrupted"
		if r.tooMany() {
			why = fmt.Sprintf("%d machines failed", r.sum.Failed)
		}
		err = fault.New(fault.NotYet, wire.StatusNotBegun, "not begun: %s", why)
	}
	if what.Machine != nil {
		m = *what.Machine
	}
	res := r.sel.result(m, what, err)
	switch {
	case res.Error != nil && res.Error.Code == wire.StatusNotBegun:
		res.Status = wire.StatusNotBegun
		r.sum.NotBegun++
	case res.OK:
		r.sum.OK++
		if r.dry {
			res.Status = wire.StatusDryRun
		}
	default:
		r.sum.Failed++
	}
	r.results[i] = result{m, what, res, true}
	delete(r.running, i)
	r.updateMeter()
	if r.sel.spec.Cheap && r.tooMany() {
		r.end()
	}
	switch {
	case r.jsonl:
		r.print(appendJSON(nil, res))
	case r.call.JSON:
	case r.sel.spec.Streams && !r.dry:
		r.show(r.results[i])
	default:
		for ; r.shown < len(r.results) && r.results[r.shown].is; r.shown++ {
			r.show(r.results[r.shown])
		}
	}
	r.redrawMeter()
	return r.results[i]
}

// widest is the maximum width of the name column, in characters. A longer name pushes its result to the right.
const widest = 28

// show prints a successful result as text.
func (r *run) show(done result) {
	if !done.res.OK || r.table != nil || done.what.Words == "" {
		return
	}
	r.print([]byte(command.Sprintf("%-*s  %s\n", r.width, r.label(done.m), done.what.Words)))
}

// conclude prints the summary and returns the error of the command.
func (r *run) conclude(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unmeter()
	r.progress = false
	if r.broken != nil {
		return unwritten(r.broken)
	}
	switch {
	case r.jsonl:
		r.print(appendJSON(nil, r.sum))
	case r.call.JSON:
		doc := wire.Results{Schema: wire.SchemaResults, Results: []wire.Result{}, OK: r.sum.OK, Failed: r.sum.Failed, NotBegun: r.sum.NotBegun}
		for _, res := range r.results {
			doc.Results = append(doc.Results, res.res)
		}
		if err := r.call.Print(doc); err != nil {
			return err
		}
	default:
		if r.table != nil {
			var done []Done
			for _, res := range r.results {
				if res.res.OK {
					done = append(done, Done{res.m, res.what})
				}
			}
			if err := r.table(done); err != nil {
				return err
			}
		}
		r.printSummary()
	}
	switch {
	case r.broken != nil:
		return unwritten(r.broken)
	case ctx.Err() != nil && r.sum.OK < len(r.results):
		return ctx.Err()
	case r.sum.Failed > 0:
		return &command.Exit{Status: fault.Partial}
	}
	return nil
}

// unwritten returns the error for output that cannot be written. If the reader has closed the
// pipe, as head(1) does, the error only sets the exit code.
func unwritten(err error) error {
	if errors.Is(err, syscall.EPIPE) {
		return &command.Exit{Status: 128 + int(syscall.SIGPIPE)}
	}
	return err
}
