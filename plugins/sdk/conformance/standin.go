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

// wrapper starts one process as agentd starts a session, in a process group of its own, and then becomes the agent.
const wrapper = `#!/bin/sh
if [ ! -e "$0.pid" ]; then
  if command -v setsid >/dev/null; then detach=setsid; else set -m; detach=; fi
  $detach sleep 300 </dev/null >/dev/null 2>&1 &
  echo $! >"$0.pid"
fi
echo $$ >>"$0.starts"
exec "$@"
`

// wrappedSpec returns the spec to register.
func (s fakeGuardAndSession) wrappedSpec() sdk.Spec {
	spec := s.originalSpec
	spec.Argv = append([]string{s.pathOf("wrapper")}, spec.Argv...)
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

// checkCrashRestart kills the agent, and returns an error unless the service manager starts it again. The service has started
// twice so far. The process ID comes from the wrapper, because Status may report that of a supervisor.
func (s fakeGuardAndSession) checkCrashRestart(ctx context.Context, h sdk.Host, status func() sdk.Status) error {
	ctx, cancel := context.WithTimeout(ctx, respawnTimeout)
	defer cancel()

	killed := 0 // the number of starts before the crash
	for {
		st := status()
		b, _, _ := h.ReadFile(ctx, s.pathOf("wrapper.starts"), 0)
		switch pids := strings.Fields(string(b)); {
		case killed == 0 && len(pids) >= 2:
			killed = len(pids)
			if _, err := sdk.Output(ctx, h, sdk.Command{Argv: []string{"/bin/sh", "-c", `kill -KILL "$0"`, pids[killed-1]}}); err != nil {
				return fmt.Errorf("cannot kill the service's process: %w", err)
			}
		case killed > 0 && len(pids) > killed && st.State == sdk.StateRunning:
			return nil
		}

		if !waitPollDelay(ctx) {
			return fmt.Errorf("the service is not running %v after a crash; the service manager must restart the agent whenever it exits", respawnTimeout)
		}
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
