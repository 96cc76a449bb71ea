package conformance

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// fakeGuardAndSession replaces the guard and a session during the checks on a machine.
type fakeGuardAndSession struct {
	originalSpec sdk.Spec // the original spec
}

func (s fakeGuardAndSession) pathOf(name string) string {
	return path.Join(s.originalSpec.DataDir, "conformance-"+name)
}

// wrapper starts one process as agentd starts a session, in a process group of its own, and then becomes the agent. Its first
// argument tells the revisions of the service's files apart.
const wrapper = `#!/bin/sh
if [ ! -e "$0.pid" ]; then
  if command -v setsid >/dev/null; then detach=setsid; else set -m; detach=; fi
  $detach sleep 300 </dev/null >/dev/null 2>&1 &
  echo $! >"$0.pid"
fi
echo $$ "$1" >>"$0.starts"
shift
exec "$@"
`

// wrappedSpec returns the spec to register.
func (s fakeGuardAndSession) wrappedSpec(revision string) sdk.Spec {
	spec := s.originalSpec
	spec.Argv = append([]string{s.pathOf("wrapper"), revision}, spec.Argv...)
	return spec
}

func (s fakeGuardAndSession) wrapperAndGuardFiles() []sdk.File {
	const guard = `[ ! -O "$0" ] || echo "$1 own" >>"${0%/*}/conformance-guard"` + "\n"
	return []sdk.File{
		{Path: s.pathOf("wrapper"), Mode: 0o700, Owner: s.originalSpec.User, Content: []byte(wrapper)},
		{Path: s.originalSpec.GuardFile(), Mode: 0o600, Owner: s.originalSpec.User, Content: []byte(guard)},
	}
}

// checkGuardRan returns an error unless the guard ran before both starts so far.
func (s fakeGuardAndSession) checkGuardRan(ctx context.Context, h sdk.Host) error {
	for { // a supervisor can report the service as running before its script has reached the guard
		calls, _, _ := h.ReadFile(ctx, path.Join(path.Dir(s.originalSpec.GuardFile()), "conformance-guard"), 0)
		if strings.Count(string(calls), "starting own\n") >= 2 {
			return nil
		}
		if !waitPollDelay(ctx) {
			return errors.New("the service must run `/bin/sh GUARDFILE starting` as Spec.User before each start, as sdk.StartScript does")
		}
	}
}

// awaitFakeSession waits until the wrapper has started the stand-in for a session.
func (s fakeGuardAndSession) awaitFakeSession(ctx context.Context, h sdk.Host) error {
	for {
		if pid, _, _ := h.ReadFile(ctx, s.pathOf("wrapper.pid"), 0); len(pid) > 0 {
			return nil
		}
		if !waitPollDelay(ctx) {
			return errors.New("the service is reported as running, but Spec.Argv was not executed")
		}
	}
}

// agentStart is one run of the wrapper. The process ID comes from there, because Status may report that of a supervisor.
type agentStart struct{ pid, revision string }

// awaitStarts waits until the agent has started at least n times, and returns all starts.
func (s fakeGuardAndSession) awaitStarts(ctx context.Context, h sdk.Host, n int) ([]agentStart, error) {
	for {
		var starts []agentStart
		b, _, err := h.ReadFile(ctx, s.pathOf("wrapper.starts"), 0)
		for line := range strings.Lines(string(b)) {
			pid, revision, _ := strings.Cut(strings.TrimSpace(line), " ")
			starts = append(starts, agentStart{pid, revision})
		}
		if len(starts) >= n {
			return starts, nil
		}
		if !waitPollDelay(ctx) {
			return nil, errors.Join(errors.New("Spec.Argv was not executed"), err)
		}
	}
}

// checkRespawn sends a signal to the agent, and returns an error unless the service manager starts it again. The service has
// started at least twice so far. "event" says what the signal stands for.
func (t *testService) checkRespawn(ctx context.Context, signal, event string) error {
	ctx, cancel := context.WithTimeout(ctx, respawnTimeout)
	defer cancel()

	before, err := t.standIns.awaitStarts(ctx, t.host, 2)
	if err != nil {
		return err
	}
	kill := sdk.Command{Argv: []string{"/bin/sh", "-c", `kill -s "$0" "$1"`, signal, before[len(before)-1].pid}}
	if _, err := sdk.Output(ctx, t.host, kill); err != nil {
		return fmt.Errorf("cannot kill the service's process: %w", err)
	}

	for {
		st, _ := t.manager.Status(ctx, t.host, t.spec)
		if now, _ := t.standIns.awaitStarts(ctx, t.host, 0); len(now) > len(before) && st.State == sdk.StateRunning {
			return nil
		}
		if !waitPollDelay(ctx) {
			return fmt.Errorf("the service is not running %v after %s; the service manager must restart the agent whenever it exits", respawnTimeout, event)
		}
	}
}

// awaitSignalHandlers gives an agent that has just started the time to handle SIGTERM. Before that, it would not exit with 0.
func awaitSignalHandlers(ctx context.Context) {
	for range 5 {
		waitPollDelay(ctx)
	}
}

// waitPollDelay waits between two polls. It returns false if ctx is done.
func waitPollDelay(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(100 * time.Millisecond):
		return true
	}
}

// checkAndKillSession kills the stand-in for a session, and returns an error if it was no longer running.
func (s fakeGuardAndSession) checkAndKillSession(ctx context.Context, h sdk.Host) error {
	const script = `pid=$(cat "$0") && state=$(cat "/proc/$pid/stat" 2>/dev/null || true) && case $state in *") Z "*) false ;; *) kill "$pid" ;; esac`
	r, err := h.Run(ctx, sdk.Command{Argv: []string{"/bin/sh", "-c", script, s.pathOf("wrapper.pid")}})
	if err == nil && r.Exit != 0 {
		return errors.New("the restart killed a child process of the service; signal only the main process, or every session dies with the agent")
	}
	return err
}
