// Package world simulates a small machine for the tests of service managers: a
// directory for files, a PATH with replacements for system programs, and an agent
// that really runs.
//
// Only tests import this package.
package world

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/plugin/localhost"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/conformance"
)

// World is a simulated machine.
type World struct {
	T    testing.TB
	Dir  string // temporary directory that contains all files of the machine
	Data string // the agent's data directory
	Host *localhost.Host
}

// ThisComputer returns the computer that runs the test, with an empty data directory.
func ThisComputer(t testing.TB) sdk.Host {
	t.Helper()
	facts, err := localhost.GatherFacts()
	if err != nil {
		t.Fatal(err)
	}
	facts.DataDir = t.TempDir()
	return &localhost.Host{HostFacts: facts}
}

// New creates a machine. data is the base name of its data directory.
func New(t testing.TB, data string) *World {
	t.Helper()
	d, err := os.MkdirTemp("/tmp", "fpw")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(d) })

	w := &World{T: t, Dir: d, Data: filepath.Join(d, "home", data)}
	for _, p := range []string{filepath.Join(d, "bin"), w.Data, filepath.Join(d, "state")} {
		if err := os.MkdirAll(p, 0o700); err != nil {
			t.Fatal(err)
		}
	}

	f, err := localhost.GatherFacts()
	if err != nil {
		t.Fatal(err)
	}

	f.Home, f.DataDir, f.Phase = filepath.Join(d, "home"), w.Data, sdk.PhaseChange
	w.Host = &localhost.Host{HostFacts: f, PathEnvOverride: filepath.Join(d, "bin") + ":/usr/bin:/bin"}
	w.Program(filepath.Join(w.Data, "agentd"), Agent)
	return w
}

// Agent is a shell script that replaces agentd. It records its arguments in a file, and
// exits with 0 on SIGTERM.
const Agent = `trap 'exit 0' TERM
printf '%s\n' "$*" >>"$(dirname "$0")/runs"
while :; do sleep 0.1; done
`

// Program writes a shell script.
func (w *World) Program(path, body string) {
	w.T.Helper()
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+body), 0o755); err != nil {
		w.T.Fatal(err)
	}
}

// Bin adds a program to the machine's PATH.
func (w *World) Bin(name, body string) { w.Program(filepath.Join(w.Dir, "bin", name), body) }

// Spec describes the agent as a service.
func (w *World) Spec() sdk.Spec {
	return sdk.Spec{
		Name: "fleet-agent", Scope: sdk.ScopeUser, User: w.Host.HostFacts.User,
		Argv:    []string{filepath.Join(w.Data, "agentd"), "run", "--data", w.Data},
		DataDir: w.Data, RuntimeDir: filepath.Join(w.Data, "run"),
		LogFile: filepath.Join(w.Data, "log"), Latch: filepath.Join(w.Data, "latch"),
		StartTimeout: 10 * time.Second, StopTimeout: 5 * time.Second,
	}
}

// Env returns the environment for the conformance checks.
func (w *World) Env(d sdk.Description) conformance.ServiceEnv {
	return conformance.ServiceEnv{
		Description: d, Host: w.Host, Facts: w.Host.HostFacts, Spec: w.Spec(), Live: true,
		Write: w.Write, Remove: w.Remove, SetLatch: w.SetLatch,
	}
}

// Ran fails the test if the agent was not started with the arguments from Spec.
func (w *World) Ran() {
	w.T.Helper()
	b, err := os.ReadFile(filepath.Join(w.Data, "runs"))
	want := "run --data " + w.Data + "\n"
	if err != nil || !strings.HasPrefix(string(b), want) {
		w.T.Errorf("the agent was started as %q (%v), want %q", b, err, want)
	}
}

// Write writes rendered files, as fleet does.
func (w *World) Write(files []sdk.File) error {
	for _, f := range files {
		if err := os.MkdirAll(filepath.Dir(f.Path), 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(f.Path, f.Content, f.Mode); err != nil {
			return err
		}
	}
	return nil
}

// Remove removes rendered files, as fleet does.
func (w *World) Remove(files []sdk.File) error {
	var err error
	for _, f := range files {
		err = errors.Join(err, os.Remove(f.Path))
	}
	return err
}

// SetLatch creates or removes the latch.
func (w *World) SetLatch(on bool) error {
	p := w.Spec().Latch
	if on {
		return os.WriteFile(p, nil, 0o600)
	}
	return os.Remove(p)
}
