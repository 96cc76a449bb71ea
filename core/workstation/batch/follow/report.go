package follow

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/view"
)

// report prints what a Watch finds, as text, as JSON Lines or as one document. Only the goroutine of the watch calls
// its methods. Standard output has nothing but the output of the commands, or JSON.
type report struct {
	*console
	batch    string
	prefixed bool
	detached bool   // the orders were only submitted
	advice   string // ends the note about output that stays on a machine
	members  []Member
	namesake map[string]int // how many members have each name

	sum       wire.Summary
	results   map[string]wire.Result
	orders    map[string]wire.OrderRecord
	collector collector
	causes    fanout.Causes
	groups    *fanout.Groups           // nil without --group
	output    map[string][2]*collected // standard output and standard error, for --json
	said      map[string]bool          // the notes that are printed only once
}

func newReport(w *Watch, members []Member) *report {
	c := w.Call
	// Output without a prefix may end in the middle of a line, where the count would overwrite it.
	wholeLines := w.Prefixed || w.Source == nil
	r := &report{
		console:  &console{call: c, live: wholeLines && command.IsTerminal(c.Stderr) && c.Getenv("TERM") != "dumb" && !c.WantsJSON()},
		batch:    w.Batch,
		prefixed: w.Prefixed,
		members:  members,
		namesake: map[string]int{},
		sum:      wire.Summary{Schema: wire.SchemaSummary, Batch: w.Batch},
		results:  map[string]wire.Result{},
		orders:   map[string]wire.OrderRecord{},
		output:   map[string][2]*collected{},
		said:     map[string]bool{},
	}
	r.causes.Print = func(text []byte) { r.stderr().Write(text) }
	if w.Group {
		r.groups = new(fanout.Groups)
	}
	if w.SuggestDepot {
		r.advice = "; " + DepotAdvice
	}
	for _, m := range members {
		r.namesake[m.Name]++
	}
	return r
}

// notes returns the call with streams that do not disturb the live count.
func (r *report) notes() *command.Call {
	c := *r.call
	c.Stdout = command.NewText(r.stdout())
	c.Stderr = command.NewText(r.stderr())
	return &c
}

// label returns the name of a machine, or its ID if another member has the same name.
func (r *report) label(m fanout.Machine) string {
	if r.namesake[m.Name] > 1 {
		return printable.Line(m.ID)
	}
	return m.Label()
}

// streams returns the place for a machine's output, and the function that writes its unfinished lines.
func (r *report) streams(m fanout.Machine) (one *fanout.One, flush func() error) {
	one = fanout.Alone(r.notes(), m)
	var buffered []fanout.LineWriter
	lines := func(w fanout.LineWriter) fanout.LineWriter {
		buffered = append(buffered, w)
		return w
	}
	if r.prefixed || r.call.WantsJSON() {
		one.Stderr = command.NewText(lines(fanout.PrefixedLines(r.stderr(), r.label(m))))
	}
	switch {
	case r.call.JSON:
		pair := [2]*collected{{all: &r.collector}, {all: &r.collector}}
		r.output[m.ID] = pair
		one.Out = pair[0]
		one.Err = pair[1]
	case r.call.JSONLines:
		one.Out = lines(fanout.JSONLines(r.stdout(), m, wire.StreamStdout))
		one.Err = lines(fanout.JSONLines(r.stdout(), m, wire.StreamStderr))
	case r.groups != nil:
		one.Out = lines(r.groups.Out.Writer(r.label(m)))
		one.Err = lines(r.groups.Err.Writer(r.label(m)))
	case r.prefixed:
		one.Out = lines(fanout.PrefixedLines(r.stdout(), r.label(m)))
		one.Err = lines(fanout.PrefixedLines(r.stderr(), r.label(m)))
	}
	return one, func() (err error) {
		for _, w := range buffered {
			err = errors.Join(err, w.Flush())
		}
		return err
	}
}

// first reports whether this is the first call with the key.
func (r *report) first(key string) bool {
	said := r.said[key]
	r.said[key] = true
	return !said
}

func (r *report) outputStays(m Member) {
	switch {
	case !r.first("output stays"):
	case len(r.members) == 1:
		r.notes().Notef("fleet: the output stays on %s, because SSH does not reach it%s", m.Label(), r.advice)
	default:
		r.notes().Notef("fleet: the output stays on the machines that SSH does not reach, such as %s%s", r.label(m.Machine), r.advice)
	}
}

func (r *report) outputFailed(m Member, err error) {
	r.notes().Notef("fleet: %s: cannot get all of the output: %s", r.label(m.Machine), err)
}

// explainDelay says why fleet keeps waiting, once for each reason.
func (r *report) explainDelay(m Member) {
	o := m.Order
	if r.call.WantsJSON() || Stalled(o) {
		return
	}
	for _, reason := range append([]string{o.Code}, o.WaitsFor...) {
		text := delay(reason)
		switch {
		case text == "" || !r.first(text):
		case reason == wire.OrderWaitsCanary || reason == wire.OrderWaitsPlace:
			r.notes().Notef("fleet: %s", text)
		default:
			name := r.label(m.Machine)
			r.notes().Notef("fleet: %s: %s; see fleet order ls --machine %s", name, text, command.Quote(name))
		}
	}
}

func (r *report) showCount(running, waiting int) {
	if r.live {
		r.setCount(fmt.Sprintf("%d ok, %d failed, %d running, %d waiting", r.sum.OK, r.sum.Failed, running, waiting))
	}
}

func (r *report) hideCount() { r.setCount("") }

// resultOf returns the result of a member, whose order may not have ended.
func resultOf(m Member) wire.Result {
	if m.direct != nil {
		return *m.direct
	}
	result := wire.Result{Machine: m.ID, Name: m.Name}
	if o := m.Order; o.ID != "" {
		o.Schema = wire.SchemaOrder
		result.Document = o
	}
	err := m.Err
	switch {
	case err != nil:
	case !wire.OrderEnded(m.Order.State):
		result.Status = wire.StatusWaiting
		result.Exit = fault.NotYet
		return result
	case NotBegun(m.Order) != nil:
		result.Status = wire.StatusNotBegun
		err = NotBegun(m.Order)
	default:
		result.Exit, err = Exit(m.Order)
	}
	if f := fault.Of(err); f != nil {
		result.Exit = fault.ExecFailure
		result.Error = &wire.CLIErrorDetail{Code: f.Code, Message: f.Msg, Hint: f.Hint, Exit: result.Exit}
	}
	result.OK = result.Exit == 0
	return result
}

// result counts and prints the result of a member.
func (r *report) result(m Member) {
	result := resultOf(m)
	switch {
	case result.OK:
		r.sum.OK++
	case result.Status == wire.StatusWaiting:
		r.sum.Waiting++
	case result.Status == wire.StatusNotBegun:
		r.sum.NotBegun++
	default:
		r.sum.Failed++
	}
	r.results[m.ID] = result
	r.orders[m.ID] = m.Order
	c := r.notes()
	label := r.label(m.Machine)
	fail := func(message, hint string) {
		r.causes.Add(fanout.Failure{Machine: m.Machine, Label: label, Message: message, Hint: hint})
	}
	switch {
	case c.JSONLines:
		c.Print(result) // the console records a failed write
	case c.JSON, result.Status != "": // only the summary mentions the orders that have not run
	case errors.Is(m.Err, ErrNamed), m.direct != nil:
	case result.Error != nil:
		fail(result.Error.Message, result.Error.Hint)
	case m.Order.Code != "":
		fail(fmt.Sprintf("exit status %d (%s)", result.Exit, m.Order.Code), "")
	case len(r.members) == 1:
	case !result.OK:
		fail(fmt.Sprintf("exit status %d", result.Exit), "")
	case r.groups == nil:
		c.Notef("%s: ok", label)
	}
}

// flush prints the output and the failures that were held back. It can be called again.
func (r *report) flush() {
	if r.groups != nil {
		r.groups.Print(r.stdout(), r.stderr()) // the console records a failed write
		r.groups = new(fanout.Groups)
	}
	r.causes.Flush()
}

// ErrNamed marks a Member.Err that the caller has already printed with NoteFailure. See Named.
var ErrNamed = errors.New("the failure was printed")

type namedError struct{ error }

func (e namedError) Unwrap() []error { return []error{e.error, ErrNamed} }

// Named returns an error with the text and the code of err, for which a Watch prints no further line of text.
func Named(err error) error { return namedError{err} }

// NoteFailure prints why fleet failed for one of several machines.
func NoteFailure(c *command.Call, label string, err error) {
	f := fault.Of(err)
	text := command.Sprintf("%s: %s\n", label, f.Msg)
	start := "  hint: "
	for line := range strings.Lines(f.Hint) {
		text += start + printable.Line(strings.TrimSpace(line)) + "\n"
		start = "        "
	}
	c.Stderr.Raw().Write([]byte(text))
}

// conclude prints the summary, and returns the command's error.
func (r *report) conclude() error {
	r.flush()
	c := r.notes()
	switch {
	case c.JSONLines:
		c.Print(r.sum)
	case c.JSON:
		c.Print(r.document())
	default:
		r.printSummary(c)
	}
	if err := r.broken(); err != nil {
		return err
	}
	if status := r.exitStatus(); status != 0 {
		return &command.Exit{Status: status}
	}
	return nil
}

func (r *report) exitStatus() int {
	if len(r.members) == 1 {
		only := r.results[r.members[0].ID]
		if r.members[0].direct != nil || only.Error == nil && only.Status == "" {
			return only.Exit
		}
	}
	switch {
	case r.sum.Failed+r.sum.NotBegun > 0:
		return fault.Partial
	case r.sum.Waiting > 0 && !r.detached:
		return fault.NotYet
	}
	return 0
}

func (r *report) document() wire.Results {
	doc := wire.Results{Schema: wire.SchemaResults, Results: []wire.Result{}, OK: r.sum.OK, Failed: r.sum.Failed, NotBegun: r.sum.NotBegun, Waiting: r.sum.Waiting, Batch: r.batch}
	for _, m := range r.members {
		result := r.results[m.ID]
		if pair, has := r.output[m.ID]; has {
			result.Stdout = wire.Exact(pair[0].data)
			result.Stderr = wire.Exact(pair[1].data)
			result.OutputCut = pair[0].cut || pair[1].cut
		}
		doc.Results = append(doc.Results, result)
	}
	return doc
}

func (r *report) printSummary(c *command.Call) {
	var failed, notBegun, waiting []string
	submitted := false
	retriable := r.sum.NotBegun > 0
	for _, m := range r.members {
		o := r.orders[m.ID]
		submitted = submitted || o.ID != ""
		retriable = retriable || o.ID != "" && o.Failed()
		switch result := r.results[m.ID]; {
		case result.Status == wire.StatusWaiting:
			waiting = append(waiting, r.label(m.Machine)+" "+whyOpen(o))
		case result.Status == wire.StatusNotBegun:
			notBegun = append(notBegun, r.label(m.Machine))
		case !result.OK && result.Status == "":
			failed = append(failed, r.label(m.Machine))
		}
	}
	if !submitted {
		if slices.ContainsFunc(r.members, func(m Member) bool { return m.direct == nil }) {
			c.Notef("no order is known to have reached the plane")
		}
		if len(r.members) > 1 && slices.ContainsFunc(r.members, func(m Member) bool { return m.direct != nil }) {
			c.Notef("%s", r.counts())
		}
		return
	}
	if r.detached {
		c.Stdout.Println(r.batch)
		return
	}
	c.Notef("batch %s: %s", r.batch, r.counts())
	if len(failed) > 0 && len(r.members) > 1 {
		c.Notef("failed: %s", fanout.Counted(failed))
	}
	if len(notBegun) > 0 && len(r.members) > 1 {
		c.Notef("not begun: %s", fanout.Counted(notBegun))
	}
	if len(waiting) > 0 {
		c.Notef("still waiting: %s", view.Names(waiting))
		c.Notef("to follow them: fleet order wait %s", command.Quote(r.batch))
	}
	if retriable && len(r.members) > 1 {
		c.Notef("to try again: fleet order retry %s", command.Quote(r.batch))
	}
}

// whyOpen says in parentheses why an order has not ended, so that it can follow a name in a list.
func whyOpen(o wire.OrderRecord) string {
	state := view.OrderState(o)
	if reasons, found := strings.CutPrefix(state, wire.OrderWaiting+" "); found {
		return reasons
	}
	return "(" + state + ")"
}

func (r *report) counts() string {
	text := fmt.Sprintf("%d ok, %d failed", r.sum.OK, r.sum.Failed)
	if r.sum.NotBegun > 0 {
		text += fmt.Sprintf(", %d not begun", r.sum.NotBegun)
	}
	if r.sum.Waiting > 0 {
		text += fmt.Sprintf(", %d waiting", r.sum.Waiting)
	}
	return text
}
