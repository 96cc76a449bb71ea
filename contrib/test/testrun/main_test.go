package main

import (
	"strings"
	"testing"
)

func TestSummaryNamesSkippedTestsAndReasons(t *testing.T) {
	var out strings.Builder
	r := run{out: &out, said: map[string][]string{}, skipped: map[string][]string{}}
	err := r.read(strings.NewReader(`{"Action":"output","Package":"p","Test":"TestA","Output":"=== RUN   TestA\n"}
{"Action":"output","Package":"p","Test":"TestA","Output":"    a_test.go:7: no sshd (package openssh-server)\n"}
{"Action":"skip","Package":"p","Test":"TestA"}
{"Action":"output","Package":"p","Test":"TestB","Output":"    b_test.go:9: got 1, want 2\n"}
{"Action":"fail","Package":"p","Test":"TestB"}
{"Action":"output","Package":"p","Test":"TestC","Output":"    c_test.go:1: talk\n"}
{"Action":"pass","Package":"p","Test":"TestC","Elapsed":61.2}
{"Action":"output","Package":"p","Output":"FAIL\tp\t0.1s\n"}
`))
	if err != nil {
		t.Fatal(err)
	}
	r.summary()
	want := "    b_test.go:9: got 1, want 2\nslow: TestC took 61 s\nFAIL\tp\t0.1s\nskipped: no sshd (package openssh-server): TestA\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}

func TestCrashIsPrinted(t *testing.T) {
	var out strings.Builder
	r := run{out: &out, said: map[string][]string{}}
	err := r.read(strings.NewReader(`{"Action":"output","Package":"p","Test":"TestA","Output":"=== PAUSE TestA\n"}
{"Action":"output","Package":"p","Test":"TestB","Output":"panic: no\n"}
{"Action":"output","Package":"q","Test":"TestC","Output":"still running\n"}
{"Action":"fail","Package":"p"}
`))
	if err != nil || out.String() != "panic: no\n" {
		t.Errorf("got %q, %v", out.String(), err)
	}
}
