package health

import (
	"context"
	"io"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/tier"
)

func inShim(t testing.TB) shim.HealthCheckJob {
	return shim.HealthCheckJob{ShimPath: programs.Dir(t, "agentd-shim") + "/agentd-shim"}
}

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
		"exit 4":                          {State: "unknown", Reason: "it exited with status 4"},
		"kill -KILL $$":                   {State: "unknown", Reason: "it was terminated by signal: killed"},
		"yes | head -n 1000000 >&2; true": {State: "ok", Output: strings.Repeat("y\n", maxOutput/2)},
	} {
		if got := Execute(t.Context(), inShim(t), script(t, text), "/", env); got != want {
			t.Errorf("%q: got %.80q", text, got)
		}
	}

	if got := Execute(t.Context(), inShim(t), "/nonexistent", "/", env); got.State != "unknown" || !strings.Contains(got.Reason, "no such file") {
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
	go func() { outcome <- Execute(ctx, inShim(t), check, dir, env) }()

	pipe, err := os.Open(dir + "/pipe") // this returns when the child ignores SIGTERM
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()

	cancel()
	if got := <-outcome; got.State != "unknown" || !strings.Contains(got.Reason, "timed out after") {
		t.Errorf(`got %+v, want State = "unknown" and Reason containing "timed out after"`, got)
	}
	io.Copy(io.Discard, pipe) // this returns when the child has ended
}

func TestCheckLeavesNoProcess(t *testing.T) {
	tier.NeedLinux(t)
	if runtime.GOOS != "linux" {
		t.Skip("only Linux keeps a process that has called setsid in its job")
	}

	for name, start := range map[string]string{"own group": "timeout 1000", "own session": "setsid", "orphan": "setsid -f"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if err := syscall.Mkfifo(dir+"/pipe", 0o600); err != nil {
				t.Fatal(err)
			}
			check := script(t, start+` sh -c 'trap "" TERM; echo $$ >pipe; exec sleep 1000' >/dev/null 2>&1 & cat pipe`)
			got := Execute(t.Context(), inShim(t), check, dir, env)
			if _, err := os.Stat("/proc/" + strings.TrimSpace(got.Output)); got.State != "ok" || !os.IsNotExist(err) {
				t.Errorf("the check ended as %+v, and its process: %v", got, err)
			}
		})
	}
}

func TestScriptWithWindowsLineEndingsDoesNotRun(t *testing.T) {
	for _, text := range []string{"#!/bin/sh\r\nexit 0\r\n", "#!/usr/bin/env sh\r\n", "! test -d /\r\n"} {
		if got := ExecuteFile(t.Context(), inShim(t), script(t, text), env); got.State != "unknown" || !strings.Contains(got.Reason, "CRLF") {
			t.Errorf("%q: got %+v", text, got)
		}
	}
	if got := ExecuteFile(t.Context(), inShim(t), script(t, "#!/bin/sh\nprintf 'a\r\n'\n"), env); got.State != "ok" {
		t.Errorf("a carriage return in a later line: got %+v", got)
	}
}
