package session

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/account"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
)

const waitTimeout = time.Minute

// agent is a Manager with real session hosts.
type agent struct {
	*Manager
	t     *testing.T
	home  string
	ended chan struct{}
	stop  func()
}

// newAgent returns an agent whose session hosts are the agentd-shim in the given directory.
func newAgent(t *testing.T, shimDir string) *agent {
	home, err := os.MkdirTemp("", "fs") // a short path, because the length of a socket path is limited
	if err != nil {
		t.Fatal(err)
	}

	a := &agent{t: t, home: home, ended: make(chan struct{}, 1)}
	a.boot(filepath.Join(shimDir, "agentd-shim"))
	t.Cleanup(func() {
		for _, r := range a.runningOrders() {
			a.Signal(context.Background(), r.ID, "KILL")
		}
		a.stop()
		os.RemoveAll(home)
	})

	return a
}

func (a *agent) boot(program string) {
	m := &Manager{SessionsDir: filepath.Join(a.home, "sessions"), RuntimeDir: a.home, ShimPath: program, Getenv: os.Getenv,
		Account: account.Account{Home: a.home}, MachineID: func() string { return "" }, Log: hclog.NewNullLogger()}
	m.OnOrderEnded = func() {
		select {
		case a.ended <- struct{}{}:
		default:
		}
	}
	m.AdoptRunningOrders()
	a.Manager, a.stop = m, m.Close
}

func (a *agent) start(o Order, argv ...string) string {
	a.t.Helper()
	id := wire.NewSessionID()
	o.ID = "order"
	if err := a.CreateForOrder(a.t.Context(), wire.SessionRequest{ID: id, Argv: argv, OpenStdin: len(o.Stdin) > 0}, o); err != nil {
		a.t.Fatal(err)
	}
	return id
}

// startUntilReady starts a shell script, and waits until it has created the file "ready".
func (a *agent) startUntilReady(script string) string {
	a.t.Helper()
	id := a.start(Order{}, "sh", "-c", script)
	if !programs.Await(waitTimeout, func() bool { return shim.HasMarker(a.home, "ready") }) {
		a.t.Fatal("the command does not get ready")
	}
	return id
}

// outcome returns the outcome of a session once Manager.OnOrderEnded has announced it.
func (a *agent) outcome(id string) Outcome {
	a.t.Helper()
	for {
		select {
		case <-a.ended:
		case <-time.After(waitTimeout):
			a.t.Fatalf("no end is announced: %+v", a.Outcome(id))
		}
		if o := a.Outcome(id); o.State != wire.SessionRunning {
			return o
		}
	}
}

func (a *agent) want(id string, exit int, cause string) {
	a.t.Helper()
	if got := a.outcome(id); got != (Outcome{State: wire.SessionExited, ExitCode: exit, CutOffCause: cause}) {
		a.t.Errorf("got %+v, want the exit code %d and the cause %q", got, exit, cause)
	}
}

func (a *agent) terminate(id string) {
	a.t.Helper()
	if err := a.Terminate(a.t.Context(), id); err != nil {
		a.t.Fatal(err)
	}
}

// withEachHost runs a test with the current session host and with the released ones.
func withEachHost(t *testing.T, test func(t *testing.T, a *agent)) {
	t.Parallel()
	t.Run("current", func(t *testing.T) {
		t.Parallel()
		test(t, newAgent(t, programs.Dir(t, "agentd-shim")))
	})
	released.Each(t, released.All, func(t *testing.T, release released.Release) {
		t.Parallel()
		test(t, newAgent(t, release.Need(t).AgentDir))
	})
}

const trapsTerm = `trap "exit 0" TERM; (: >ready; exec sleep 1000) & wait`

func TestTerminateReachesStoppedCommand(t *testing.T) {
	withEachHost(t, func(t *testing.T, a *agent) {
		id := a.startUntilReady(trapsTerm)
		if err := a.Signal(t.Context(), id, "STOP"); err != nil || a.Outcome(id).CutOffCause != "" {
			t.Fatalf(`Signal(id, "STOP"): got error %v, %v; want no error and a session that is not cut off`, err, a.Outcome(id))
		}
		a.terminate(id)
		a.terminate(id)
		a.want(id, 0, wire.OrderStopped)
	})
}

func TestTerminateKillsAfterRestart(t *testing.T) {
	withEachHost(t, func(t *testing.T, a *agent) {
		id := a.startUntilReady(`trap "" TERM; : >ready; sleep 1000`)
		began := time.Now()
		a.terminate(id)
		a.stop()
		a.boot(a.ShimPath)
		a.want(id, exitKilled, wire.OrderStopped)
		if took := time.Since(began); took < shim.KillAfter-time.Second {
			t.Errorf("SIGKILL came after %v", took)
		}
	})
}

func TestEndedSessionIsNotCutOff(t *testing.T) {
	withEachHost(t, func(t *testing.T, a *agent) {
		id := a.start(Order{}, "true")
		a.want(id, 0, "")
		a.terminate(id)
		if err := a.Signal(t.Context(), id, "TERM"); !errors.Is(err, ErrEnded) || a.Outcome(id).CutOffCause != "" {
			t.Errorf(`Signal(id, "TERM"): got error %v, %v; want ErrEnded and a session that is not cut off`, err, a.Outcome(id))
		}
	})
}

func TestShutdownCutsOffCommand(t *testing.T) {
	t.Parallel()
	// kill sends a signal to the session host and then to the command, as the system does.
	kill := func(a *agent, id string, sig syscall.Signal) {
		s, err := a.Get(t.Context(), id)
		host, hostErr := shim.ReadHostPID(a.dirOf(id))
		if err != nil || hostErr != nil || s.PID <= 1 {
			t.Fatalf("Get: got %+v, error %v, error %v; want no error and PID above 1", s, err, hostErr)
		}
		syscall.Kill(host, sig)
		syscall.Kill(-s.PID, sig)
	}
	a := newAgent(t, programs.Dir(t, "agentd-shim"))
	id := a.startUntilReady(`trap "sleep 0.2; exit 0" TERM; (: >ready; exec sleep 1000) & wait`)
	kill(a, id, syscall.SIGTERM)
	a.want(id, 0, wire.OrderShutDown)
	a.want(a.start(Order{}, "true"), 0, "")

	a = newAgent(t, programs.Dir(t, "agentd-shim"))
	id = a.startUntilReady(trapsTerm)
	a.PrepareForOSShutdown(func(time.Time) bool { return true })
	kill(a, id, syscall.SIGKILL)
	if !programs.Await(waitTimeout, func() bool { return a.Outcome(id).CutOffCause == wire.OrderShutDown }) {
		t.Errorf("outcome: got %+v, want cut off by the shutdown", a.Outcome(id))
	}

	// A person's session gets no exit code that nobody has seen.
	id, err := a.Create(t.Context(), wire.SessionRequest{Argv: []string{"sleep", "1000"}})
	if err != nil {
		t.Fatal(err)
	}
	if err := shim.CreateMarker(a.dirOf(id), shim.ShutdownFile); err != nil {
		t.Fatal(err)
	}
	kill(a, id, syscall.SIGKILL)
	if !programs.Await(waitTimeout, func() bool { return a.Outcome(id).State == wire.SessionGone }) {
		t.Errorf("outcome: got %+v, want a session that is gone", a.Outcome(id))
	}
}

func TestRepairStartsBesideAloneOrder(t *testing.T) {
	t.Parallel()
	a := newAgent(t, programs.Dir(t, "agentd-shim"))
	a.start(Order{RunsAlone: true}, "sleep", "1000")
	a.want(a.start(Order{Repair: true, RunsAlone: true}, "true"), 0, "")
	_, err := a.Create(t.Context(), wire.SessionRequest{Argv: []string{"true"}})
	if _, refused := errors.AsType[*ExclusiveOrderError](err); !refused {
		t.Errorf("after the repair, another session starts beside the order: %v", err)
	}
}

func TestScriptRunsWithItsInterpreter(t *testing.T) {
	t.Parallel()
	const check = `[ "${0##*/} $1 $(cat)" = "up.sh one input" ] && [ "$(stat -c %a "$0")" = 700 ] && exit 7`
	for name, c := range map[string]struct {
		script string
		exit   int
		words  string
	}{
		"without a #! line":   {check, 7, ""},
		"through env":         {"#! /usr/bin/env sh\n" + check, 7, ""},
		"with an option":      {"#!/bin/sh\t-e \nfalse\nexit 7", 1, ""},
		"missing interpreter": {"#!/no/python\n", 127, `dir/up.sh: cannot run its interpreter "/no/python"`},
		"carriage return":     {"#!/bin/sh\r\nexit 7\r\n", 126, "Unix line endings"},
		"byte order mark":     {"\xef\xbb\xbf#!/bin/sh\nexit 7", 126, "byte order mark"},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAgent(t, programs.Dir(t, "agentd-shim"))
			id := a.start(Order{Script: []byte(c.script), Stdin: []byte("input")}, "dir/up.sh", "one")
			a.want(id, c.exit, "")
			s, err := a.Get(t.Context(), id)
			if err != nil || !strings.Contains(s.Exit.StartError, c.words) || strings.Join(s.Argv, " ") != "dir/up.sh one" {
				t.Errorf("Get: got %+v, Exit %+v, error %v; want the script's own argv and the expected error", s, s.Exit, err)
			}
			if shim.HasMarker(a.dirOf(id), shim.ScriptDir) {
				t.Error("the script is still stored")
			}
		})
	}
}
