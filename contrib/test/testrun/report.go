package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/contrib/test/tier"
)

// The report names up to slowestShown tests of a package, if each took at least slowSeconds.
const (
	slowestShown = 3
	slowSeconds  = 5
)

// event is a line of the output of `go test -json`; see `go doc test2json`.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
}

// report prints the events of a run, and counts its tests. A subtest counts as a test.
type report struct {
	out      io.Writer
	said     map[test][]string   // output of each test until it ends
	slow     map[string][]event  // ends of the slow tests, by package
	skipped  map[string][]string // names of the skipped tests, by the reason for skipping them
	left     []test              // skipped by tier.Slow
	ended    map[test]bool       // passed, failed, or skipped for another reason
	partial  map[test]bool       // tests with a skipped subtest
	complete []test              // passed with all of their subtests

	passed, failed int
}

func newReport(out io.Writer) *report {
	return &report{out: out, said: map[test][]string{}, slow: map[string][]event{}, skipped: map[string][]string{},
		ended: map[test]bool{}, partial: map[test]bool{}}
}

func (r *report) read(from io.Reader) error {
	lines := bufio.NewReader(from) // bufio.Scanner would limit the length of a line
	for {
		line, err := lines.ReadString('\n')
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		var e event
		if json.Unmarshal([]byte(line), &e) != nil {
			fmt.Fprint(r.out, line) // the line is not JSON, so go test did not write it as an event
			continue
		}
		if e.Test == "" {
			r.takeOfPackage(e)
		} else {
			r.takeOfTest(e)
		}
	}
}

func (r *report) takeOfPackage(e event) {
	switch e.Action {
	case "build-output", "output": // the last line has the time of the package
		if e.Output != "PASS\n" && e.Output != "testing: warning: no tests to run\n" && !strings.HasSuffix(e.Output, "[no test files]\n") {
			fmt.Fprint(r.out, e.Output)
		}
	case "pass":
		r.printSlowest(e.Package)
	case "fail":
		r.printSlowest(e.Package)
		r.printUnfinished(e.Package)
		if !r.ended[test{pkg: e.Package}] { // it has crashed or does not compile
			r.failed++
		}
	}
}

func (r *report) takeOfTest(e event) {
	t := test{e.Package, e.Test}
	parent, _, isSubtest := strings.Cut(e.Test, "/")
	switch e.Action {
	case "output":
		r.said[t] = append(r.said[t], e.Output)
		return
	case "pass":
		r.passed++
		if !isSubtest && !r.partial[t] {
			r.complete = append(r.complete, t)
		}
	case "fail":
		r.failed++
		r.ended[test{pkg: e.Package}] = true // the failure of the package is counted
		fmt.Fprint(r.out, strings.Join(r.said[t], ""))
	case "skip":
		r.partial[test{e.Package, parent}] = true
		why := reason(r.said[t])
		if strings.HasSuffix(why, tier.Reason) {
			r.left = append(r.left, t)
			delete(r.said, t)
			return
		}
		r.skipped[why] = append(r.skipped[why], e.Test)
	default:
		return
	}
	r.ended[t] = true
	delete(r.said, t)
	if e.Elapsed >= slowSeconds {
		r.slow[e.Package] = append(r.slow[e.Package], e)
	}
}

// reason returns the message with which a test was skipped, without the file name and line
// number.
func reason(said []string) string {
	var why []string
	for _, line := range said {
		if line = strings.TrimSpace(line); line == "" || strings.HasPrefix(line, "===") || strings.HasPrefix(line, "---") {
			continue
		}
		if place, text, ok := strings.Cut(line, ": "); ok && strings.Contains(place, ".go:") {
			line = text
		}
		why = append(why, line)
	}
	return strings.Join(why, " ")
}

func (r *report) printSlowest(pkg string) {
	slow := r.slow[pkg]
	slices.SortStableFunc(slow, func(a, b event) int { return cmp.Compare(b.Elapsed, a.Elapsed) })
	for _, e := range slow[:min(len(slow), slowestShown)] {
		fmt.Fprintf(r.out, "\t%4.0f s  %s\n", e.Elapsed, e.Test)
	}
}

// printUnfinished prints what the tests of a package said that never ended. After a crash, one of them has the reason.
func (r *report) printUnfinished(pkg string) {
	byName := func(a, b test) int { return cmp.Compare(a.name, b.name) }
	for _, t := range slices.SortedFunc(maps.Keys(r.said), byName) {
		if t.pkg == pkg && reason(r.said[t]) != "" {
			fmt.Fprint(r.out, strings.Join(r.said[t], ""))
		}
	}
}

func (r *report) summary(took time.Duration) {
	skipped := 0
	for _, why := range slices.Sorted(maps.Keys(r.skipped)) {
		tests := r.skipped[why]
		skipped += len(tests)
		names := strings.Join(tests[:min(len(tests), 3)], ", ")
		if len(tests) > 3 {
			names += fmt.Sprintf(" and %d more", len(tests)-3)
		}
		fmt.Fprintf(r.out, "skipped: %s: %s\n", why, names)
	}
	fmt.Fprintf(r.out, "%d passed, %d failed, %d skipped", r.passed, r.failed, skipped)
	if len(r.left) > 0 {
		fmt.Fprintf(r.out, ", %d %s", len(r.left), tier.Reason)
	}
	fmt.Fprintf(r.out, ", in %s\n", took.Round(time.Second))
}
