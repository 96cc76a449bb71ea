package health

import (
	"context"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
)

func script(t *testing.T, text string) string {
	path := t.TempDir() + "/check"
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

var env = []string{"PATH=" + os.Getenv("PATH")}

func TestExitCodesAreThoseOfNagios(t *testing.T) {
	for text, want := range map[string]Outcome{
		"#!/bin/sh\necho fine; cat":       {State: "ok", Output: "fine\n"},
		"echo slow >&2; exit 1":           {State: "warning", Output: "slow\n"},
		`printf '\377'; exit 2`:           {State: "critical", Output: "?"},
		"exit 3":                          {State: "unknown"},
		"exit 4":                          {State: "unknown", Reason: "it ended with exit status 4"},
		"kill -KILL $$":                   {State: "unknown", Reason: "it ended with signal: killed"},
		"yes | head -n 1000000 >&2; true": {State: "ok", Output: strings.Repeat("y\n", maxOutput/2)},
	} {
		if got := Execute(t.Context(), script(t, text), "/", env); got != want {
			t.Errorf("%q: got %.80q", text, got)
		}
	}
	if got := Execute(t.Context(), "/nonexistent", "/", env); got.State != "unknown" || !strings.Contains(got.Reason, "no such file") {
		t.Errorf("a missing program: %+v", got)
	}
}

func TestTimeLimitEndsTheWholeGroup(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mkfifo(dir+"/pipe", 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	check := script(t, `trap "exit 0" TERM; (trap "" TERM; exec sleep 1000 >pipe) & wait`)
	outcome := make(chan Outcome)
	go func() { outcome <- Execute(ctx, check, dir, env) }()
	pipe, err := os.Open(dir + "/pipe") // this returns when the child ignores SIGTERM
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	cancel()
	if got := <-outcome; got.State != "unknown" || !strings.Contains(got.Reason, "took longer") {
		t.Errorf("%+v", got)
	}
	io.Copy(io.Discard, pipe) // this returns when the child has ended
}
