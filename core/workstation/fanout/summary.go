package fanout

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
)

// maxRepeat limits the list of machines in a suggested command, in bytes.
const maxRepeat = 4096

// printSummary names the machines that are left to do. The counts come last, where scripts expect them.
func (r *run) printSummary() {
	var failed, notBegun []string
	unlinked := false
	for _, done := range r.results {
		switch {
		case done.res.Status == wire.StatusNotBegun:
			notBegun = append(notBegun, r.label(done.m))
		case !done.res.OK:
			failed = append(failed, r.label(done.m))
			unlinked = unlinked || done.res.Error != nil && done.res.Error.Code == codeNoDestination
		}
	}
	if len(failed) > 0 {
		r.call.Notef("failed: %s", Counted(failed))
	}
	if len(notBegun) > 0 {
		r.call.Notef("not begun: %s", Counted(notBegun))
	}
	if unlinked && r.sel.spec.Linked {
		r.call.Notef("--reachable leaves out the machines without a link")
	}
	if line := r.sel.lineFor(r.call, slices.Concat(failed, notBegun)); line != "" && !r.dry {
		r.call.Notef("to repeat it for them: %s", line)
		if slices.ContainsFunc(r.call.Typed(), setsVariable) {
			r.call.Notef("replace each … in --env with its value first")
		}
	}
	r.call.Notef("%s", r.counts())
}

// lineFor returns the command line for other machines, or "" if there is none.
func (s *Selection) lineFor(c *command.Call, labels []string) string {
	set := strings.Join(nameset.Fold(labels), ",")
	if s.argsFor == nil || set == "" || len(set) > maxRepeat {
		return ""
	}
	selectors := Selectors()
	flags := slices.DeleteFunc(c.Typed(), func(f command.TypedFlag) bool { return selectors.Has(f.Name) })
	for i, f := range flags {
		if setsVariable(f) {
			name, _, _ := strings.Cut(f.Value, "=")
			flags[i].Value = name + "=…" // the value may be a secret, and this line ends up in logs
		}
	}
	return command.Quote(c.Line(s.argsFor(set), flags)...)
}

func setsVariable(f command.TypedFlag) bool { return f.Name == "env" && strings.Contains(f.Value, "=") }

func (r *run) counts() string {
	if len(r.results) == 0 {
		return "no machines"
	}
	text := fmt.Sprintf("%d ok, %d failed", r.sum.OK, r.sum.Failed)
	if r.sum.NotBegun > 0 {
		text += fmt.Sprintf(", %d not begun", r.sum.NotBegun)
	}
	if counts := r.sel.spec.Counts; counts != "" {
		text = counts + ": " + text
	}
	if r.dry {
		text = "dry run, nothing was done: " + text
	}
	return text
}

// survivorsAfter is how long the machines have to end after an interrupt, before fleet names them.
const survivorsAfter = 2 * time.Second

// nameSurvivors names the machines that still run shortly after an interrupt. A caller such as timeout(1) sends SIGKILL
// next, and then no summary appears.
func (r *run) nameSurvivors(ctx context.Context, finished <-chan struct{}) {
	select {
	case <-finished:
		return
	case <-ctx.Done():
	}
	select {
	case <-finished:
		return
	case <-time.After(survivorsAfter):
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.running) > 0 {
		r.note([]byte("fleet: interrupted, and still waiting for " + Counted(slices.Collect(maps.Values(r.running))) + "\n"))
	}
}

// namesInMeter is how many running machines the progress line names at most.
const namesInMeter = 64

// updateMeter computes the progress line. The caller holds the mutex.
func (r *run) updateMeter() {
	finished := r.sum.OK + r.sum.Failed + r.sum.NotBegun
	r.meterText = ""
	if !r.progress || finished == len(r.results) {
		return
	}
	text := fmt.Sprintf("%d of %d", finished, len(r.results))
	if n := len(r.running); n > 0 && n <= namesInMeter {
		text += ", waiting for " + strings.Join(nameset.Fold(slices.Collect(maps.Values(r.running))), ",")
	}
	r.meterText = command.Fit(text, max(command.TerminalWidth(r.call.Stderr)-1, 20)) // a wrapped line could not be erased
}
