package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// report is the result of a scenario. Rates are attempted check-ins per second.
type report struct {
	Scenario  string  `json:"scenario"`
	Machines  int     `json:"machines"`
	MutualTLS int     `json:"mutual_tls"`
	Replicas  int     `json:"replicas"` // 0 means bbolt
	Shared    bool    `json:"shared_connections"`
	Orders    int     `json:"orders"`
	IntervalS float64 `json:"interval_s"`
	EventS    float64 `json:"event_s"`
	EventEndS float64 `json:"event_end_s"`

	SteadyRate float64 `json:"steady_rate"` // mean before the event
	PeakRate   float64 `json:"peak_rate"`
	// The next two fields cover the samples that end more than one interval after the event.
	LaterLowRate  float64 `json:"later_low_rate"`
	LaterHighRate float64 `json:"later_high_rate"`

	Wrong   wrong    `json:"wrong"`
	Samples []sample `json:"samples"`
}

// whole returns the samples without the last one, which is too short to give a reliable rate.
func (r *report) whole() []sample { return r.Samples[:len(r.Samples)-1] }

func (r *report) summarize() {
	var checkIns float64
	var later []float64
	for _, s := range r.whole() {
		r.PeakRate = max(r.PeakRate, s.rate())
		if s.AtS <= r.EventS {
			checkIns += s.rate() * s.LengthS
			r.SteadyRate = checkIns / s.AtS
		} else if s.AtS > r.EventEndS+r.IntervalS {
			later = append(later, s.rate())
		}
	}

	if len(later) > 0 {
		r.LaterLowRate, r.LaterHighRate = slices.Min(later), slices.Max(later)
	}

	for _, s := range r.Samples {
		w := &r.Wrong
		w.Absent, w.Clones, w.Refused = max(w.Absent, s.Wrong.Absent), max(w.Clones, s.Wrong.Clones), w.Refused+s.Wrong.Refused
	}
}

func (r *report) title() string {
	store := "bbolt"
	if r.Replicas > 0 {
		store = fmt.Sprintf("%d × planed on PostgreSQL", r.Replicas)
	}
	if r.Shared {
		store += ", shared connections"
	}
	return fmt.Sprintf("%s: %d machines (%d on mutual TLS), interval %g s, %s", r.Scenario, r.Machines, r.MutualTLS, r.IntervalS, store)
}

func (r *report) text() string {
	first, last := r.Samples[0], r.Samples[len(r.Samples)-1]
	var t sample // sums of counts, means of processor time, and maxima of the rest
	for _, s := range r.Samples {
		t.Answered, t.Busy, t.Unanswered = t.Answered+s.Answered, t.Busy+s.Busy, t.Unanswered+s.Unanswered
		t.Commands, t.FailedCommands = t.Commands+s.Commands, t.FailedCommands+s.FailedCommands
		t.P50Ms, t.P99Ms, t.CommandP99Ms = max(t.P50Ms, s.P50Ms), max(t.P99Ms, s.P99Ms), max(t.CommandP99Ms, s.CommandP99Ms)
		t.PlaneBytes, t.DatabaseBytes = max(t.PlaneBytes, s.PlaneBytes), max(t.DatabaseBytes, s.DatabaseBytes)
		t.Refusal = cmp.Or(t.Refusal, s.Refusal)
		t.PlaneCores += s.PlaneCores * s.LengthS / last.AtS
		t.DatabaseCores += s.DatabaseCores * s.LengthS / last.AtS
	}

	var b strings.Builder
	line := func(name, format string, args ...any) {
		fmt.Fprintf(&b, "  %-14s%s\n", name, fmt.Sprintf(format, args...))
	}
	fmt.Fprintln(&b, r.title())
	line("event", "from %.1f s to %.1f s of %.1f s", r.EventS, r.EventEndS, last.AtS)
	line("checks", "%d answered, %d busy, %d without an answer", t.Answered, t.Busy, t.Unanswered)
	line("rate", "steady %.0f/s, peak %.0f/s", r.SteadyRate, r.PeakRate)
	if r.SteadyRate > 0 {
		line("later rate", "%+.1f %% to %+.1f %% of steady, from one interval after the event",
			100*(r.LaterLowRate/r.SteadyRate-1), 100*(r.LaterHighRate/r.SteadyRate-1))
	}

	line("latency", "p50 %.1f ms, p99 %.1f ms in the worst sample", t.P50Ms, t.P99Ms)
	line("people", "%d commands succeeded (%d orders), %d failed; p99 %.1f ms in the worst sample", t.Commands, r.Orders, t.FailedCommands, t.CommandP99Ms)
	line("planed", "%.2f cores on average, at most %d MiB", t.PlaneCores, t.PlaneBytes>>20)
	if r.Replicas > 0 {
		line("PostgreSQL", "%.2f cores on average, at most %d MiB", t.DatabaseCores, t.DatabaseBytes>>20)
		var before, after int64
		for _, name := range slices.Sorted(maps.Keys(last.Tables)) {
			from, to := first.Tables[name], last.Tables[name]
			if before, after = before+from, after+to; from != to {
				line("table", "%s: from %d KiB to %d KiB", name, from>>10, to>>10)
			}
		}
		line("all tables", "from %d KiB to %d KiB", before>>10, after>>10)
	}

	w := r.Wrong
	line("wrong states", "%d absent, %d clones, %d refused, %d doubled, %d unfinished", w.Absent, w.Clones, w.Refused, w.Doubled, w.Unfinished)
	if t.Refusal != "" {
		line("first refusal", "%s", t.Refusal)
	}

	return b.String()
}

// save writes the report as text, as JSON and as a plot.
func (r *report) save(dir string) error {
	doc, err := json.MarshalIndent(r, "", "  ")
	for suffix, content := range map[string]string{".txt": r.text(), ".json": string(doc) + "\n", ".svg": r.plot()} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, r.Scenario+suffix), []byte(content), 0o644))
	}
	return err
}
