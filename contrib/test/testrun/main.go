// Command testrun runs go test and lists the skipped tests and their reasons at the end. go
// test itself names skipped tests only with -v, among all other output.
//
//	go run ./contrib/test/testrun [FLAGS OF GO TEST] PACKAGE...
//
// It prints the line of each package, the output of the tests that failed, and the names of the
// tests that took over a minute.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
)

func main() {
	cmd := exec.Command("go", append([]string{"test", "-json"}, os.Args[1:]...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "testrun:", err)
		os.Exit(1)
	}
	r := run{out: os.Stdout, said: map[string][]string{}, skipped: map[string][]string{}}
	err = r.read(out)
	if end := cmd.Wait(); err == nil {
		err = end
	}
	r.summary()
	if err != nil {
		os.Exit(1)
	}
}

// event is a line of the output of `go test -json`; see `go doc test2json`.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
}

type run struct {
	out     io.Writer
	said    map[string][]string // output of each test until it ends, by package and name
	skipped map[string][]string // names of the skipped tests, by the reason for skipping them
}

func (r *run) read(from io.Reader) error {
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
		r.take(e)
	}
}

func (r *run) take(e event) {
	key := e.Package + " " + e.Test
	switch e.Action {
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "output":
		if e.Test != "" {
			r.said[key] = append(r.said[key], e.Output)
		} else if e.Output != "PASS\n" {
			fmt.Fprint(r.out, e.Output)
		}
	case "fail":
		for _, line := range r.said[key] {
			fmt.Fprint(r.out, line)
		}
		delete(r.said, key)
		if e.Test == "" {
			r.printUnfinished(key)
		}
	case "skip":
		if why := reason(r.said[key]); why != "" {
			r.skipped[why] = append(r.skipped[why], e.Test)
		}
		delete(r.said, key)
	case "pass":
		if e.Test != "" && e.Elapsed > 60 {
			fmt.Fprintf(r.out, "slow: %s took %.0f s\n", e.Test, e.Elapsed)
		}
		delete(r.said, key)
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

func (r *run) summary() {
	reasons := make([]string, 0, len(r.skipped))
	for why := range r.skipped {
		reasons = append(reasons, why)
	}
	slices.Sort(reasons)
	for _, why := range reasons {
		tests := r.skipped[why]
		names := strings.Join(tests[:min(len(tests), 3)], ", ")
		if len(tests) > 3 {
			names += fmt.Sprintf(" and %d more", len(tests)-3)
		}
		fmt.Fprintf(r.out, "skipped: %s: %s\n", why, names)
	}
}

// printUnfinished prints what the tests of a package said that never ended. After a crash, one of them has the reason.
func (r *run) printUnfinished(prefix string) {
	for _, key := range slices.Sorted(maps.Keys(r.said)) {
		if strings.HasPrefix(key, prefix) && reason(r.said[key]) != "" {
			fmt.Fprint(r.out, strings.Join(r.said[key], ""))
		}
	}
}
