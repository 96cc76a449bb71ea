package main

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

// test names a test or a subtest. An empty name stands for the package itself.
type test struct{ pkg, name string }

func (t test) String() string { return t.pkg + " " + t.name }

// leftSlowestFirst returns the tests that tier.Slow has skipped. The packages with the most of them come first, because
// go test starts packages in sequence, and a long one that starts last would run alone.
func (r *report) leftSlowestFirst() []test {
	count := map[string]int{}
	for _, t := range r.left {
		count[t.pkg]++
	}
	return slices.SortedFunc(slices.Values(r.left), func(a, b test) int {
		return cmp.Or(count[b.pkg]-count[a.pkg], cmp.Compare(a.String(), b.String()))
	})
}

// writeTests writes a line for each test. go test replaces the spaces in the name of a subtest.
func writeTests(file string, tests []test) error {
	var text strings.Builder
	for _, t := range tests {
		fmt.Fprintln(&text, t)
	}
	return os.WriteFile(file, []byte(text.String()), 0o644)
}

func readTests(file string) ([]test, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("cannot read the tests that are left (run: make test): %w", err)
	}
	var tests []test
	for line := range strings.Lines(string(text)) {
		pkg, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		tests = append(tests, test{pkg, name})
	}
	if len(tests) == 0 {
		return nil, fmt.Errorf("%s names no test", file)
	}
	return tests, nil
}

// selecting returns the arguments with which go test runs the tests, and no other subtests of their parents.
func selecting(tests []test) []string {
	var patterns, packages []string
	for _, t := range tests {
		patterns = append(patterns, "^"+strings.ReplaceAll(regexp.QuoteMeta(t.name), "/", "$/^")+"$")
		packages = append(packages, t.pkg)
	}
	return append([]string{"-run", strings.Join(patterns, "|")}, slices.Compact(packages)...)
}

// checkEnded returns an error that names the tests that were due, and have neither ended nor said why they cannot run.
func (r *report) checkEnded(due []test) error {
	missing := slices.DeleteFunc(slices.Clone(due), func(t test) bool { return r.ended[t] })
	if len(missing) > 0 {
		return fmt.Errorf("these tests have not run: %v", missing)
	}
	return nil
}
