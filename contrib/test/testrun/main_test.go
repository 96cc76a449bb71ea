package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
)

func TestReportHasTimesSkippedTestsAndCounts(t *testing.T) {
	var out strings.Builder
	r := newReport(&out)
	err := r.read(strings.NewReader(`{"Action":"output","Package":"p","Test":"TestA","Output":"=== RUN   TestA\n"}
{"Action":"output","Package":"p","Test":"TestA","Output":"    a_test.go:7: no sshd (package openssh-server)\n"}
{"Action":"skip","Package":"p","Test":"TestA"}
{"Action":"output","Package":"p","Test":"TestB","Output":"    b_test.go:9: got 1, want 2\n"}
{"Action":"fail","Package":"p","Test":"TestB"}
{"Action":"output","Package":"p","Test":"TestC","Output":"    c_test.go:1: talk\n"}
{"Action":"pass","Package":"p","Test":"TestC","Elapsed":61.2}
{"Action":"output","Package":"p","Output":"FAIL\tp\t62.1s\n"}
{"Action":"fail","Package":"p"}
`))
	if err != nil {
		t.Fatal(err)
	}
	r.summary(time.Minute)
	want := "    b_test.go:9: got 1, want 2\nFAIL\tp\t62.1s\n\t  61 s  TestC\nskipped: no sshd (package openssh-server): TestA\n" +
		"1 passed, 1 failed, 1 skipped, in 1m0s\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}

func TestCrashIsPrintedAndCounted(t *testing.T) {
	var out strings.Builder
	r := newReport(&out)
	err := r.read(strings.NewReader(`{"Action":"output","Package":"p","Test":"TestA","Output":"=== PAUSE TestA\n"}
{"Action":"output","Package":"p","Test":"TestB","Output":"panic: no\n"}
{"Action":"output","Package":"q","Test":"TestC","Output":"still running\n"}
{"Action":"fail","Package":"p"}
`))
	if err != nil || out.String() != "panic: no\n" || r.failed != 1 {
		t.Errorf("got %q, %d failures, %v", out.String(), r.failed, err)
	}
}

// TestSample has subtests of both tiers for TestEachTestRunsInOneTier, which alone sets the variable.
func TestSample(t *testing.T) {
	if os.Getenv("SAMPLE") == "" {
		return
	}
	t.Run("a", func(t *testing.T) { tier.Slow(t) })
	t.Run("ab", func(*testing.T) {})
	t.Run("c (d|e)", func(t *testing.T) {
		t.Log("a remark")
		tier.Slow(t)
	})
}

// runSample runs this test program with the flags.
func runSample(t *testing.T, tierName string, flags ...string) *report {
	t.Helper()
	program := exec.Command(os.Args[0], append(flags, "-test.v=test2json")...)
	program.Env = append(os.Environ(), "SAMPLE=1", "FLEET_TIER="+tierName)
	text, err := program.Output()
	if err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	convert := exec.Command("go", "run", "cmd/test2json", "-p", "p") // go tool would compile the standard library with other flags
	convert.Stdin = strings.NewReader(string(text))
	events, err := convert.Output()
	if err != nil {
		t.Fatal(err)
	}
	r := newReport(t.Output())
	if err := r.read(strings.NewReader(string(events))); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestEachTestRunsInOneTier(t *testing.T) {
	first := runSample(t, "first", "-test.run=^TestSample$")
	file := filepath.Join(t.TempDir(), "left")
	if err := writeTests(file, first.leftSlowestFirst()); err != nil {
		t.Fatal(err)
	}
	due, err := readTests(file)
	if want := []test{{"p", "TestSample/a"}, {"p", "TestSample/c_(d|e)"}}; err != nil || !slices.Equal(due, want) {
		t.Fatalf("got %v, %v, want %v", due, err, want)
	}
	if first.checkEnded(due) == nil {
		t.Error("the tests that are left count as run")
	}
	rest := runSample(t, "", "-test.run="+selecting(due)[1])
	if err := rest.checkEnded(due); err != nil {
		t.Error(err)
	}
	if quick := (test{"p", "TestSample/ab"}); !first.ended[quick] || rest.ended[quick] {
		t.Errorf("%v has not run in the first tier alone", quick)
	}
}

func TestOnlyCompleteTestsAreNotRepeated(t *testing.T) {
	if partly := runSample(t, "first", "-test.run=^TestSample$"); len(partly.complete) > 0 {
		t.Errorf("%v has skipped subtests", partly.complete)
	}
	if whole := runSample(t, "", "-test.run=^TestSample$"); !slices.Equal(whole.complete, []test{{"p", "TestSample"}}) {
		t.Errorf("got %v", whole.complete)
	}
}
