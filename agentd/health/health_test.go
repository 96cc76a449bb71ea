package health

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
)

// machine has checks whose content is their state, or "slow" or "stuck".
type machine struct {
	*Keeper
	t             *testing.T
	runs, changes atomic.Int64
	paused        atomic.Bool
	unstick       chan struct{}
	stop          func()
}

func newMachine(t *testing.T, checks ...string) *machine {
	m := &machine{t: t, unstick: make(chan struct{}), Keeper: &Keeper{Dir: t.TempDir(), FailingNamesFile: t.TempDir() + "/note"}}
	t.Cleanup(func() { close(m.unstick) })
	for _, check := range checks {
		name, content, _ := strings.Cut(check, "=")
		m.write(name, content)
	}
	m.start()
	return m
}

func (m *machine) start() {
	m.Keeper = &Keeper{Dir: m.Dir, FailingNamesFile: m.FailingNamesFile, RunCheck: m.run, IsPaused: m.paused.Load, OnBlockerChange: func() { m.changes.Add(1) }, Log: hclog.NewNullLogger()}
	m.Init()
	ctx, cancel := context.WithCancel(m.t.Context())
	var serving sync.WaitGroup
	serving.Go(func() { m.RunPeriodically(ctx) })
	m.stop = func() {
		cancel()
		serving.Wait()
	}
	m.t.Cleanup(m.stop)
	synctest.Wait()
}

func (m *machine) run(ctx context.Context, path string) Outcome {
	m.runs.Add(1)
	content, _ := os.ReadFile(path)
	switch string(content) {
	case "slow":
		<-ctx.Done()
	case "stuck":
		<-m.unstick
	}
	return Outcome{State: string(content), Output: "confidential"}
}

func (m *machine) write(name, content string) {
	if err := os.WriteFile(filepath.Join(m.Dir, name), []byte(content), 0o700); err != nil {
		m.t.Fatal(err)
	}
}

// after lets time pass, and checks which files have a warning then.
func (m *machine) after(d time.Duration, failing ...string) {
	m.t.Helper()
	synctest.Sleep(d)
	var want []wire.Blocker
	for _, name := range failing {
		want = append(want, wire.Blocker{Code: "health_failing", Severity: "warn", Detail: "the health check " + name + " fails", Remedy: remedy})
	}
	if got := m.Blockers(); !slices.Equal(got, want) {
		m.t.Errorf("want warnings for %q, got %+v", failing, got)
	}
}

func TestThirdFailureInARowWarnsAndFirstSuccessRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, "disk=ok", "till=critical")
		m.after(time.Minute)
		m.write("till", "ok")
		m.after(time.Minute)
		m.write("till", "warning")
		m.after(2 * time.Minute)
		m.write("till", "unknown")
		m.after(time.Minute, "till")
		m.after(time.Hour, "till")
		m.write("till", "ok")
		m.after(time.Minute)
		if runs, changes := m.runs.Load(), m.changes.Load(); runs != 2*67 || changes != 2 {
			t.Errorf("%d runs and %d changes", runs, changes)
		}
	})
}

func TestRestartReportsNoRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, "a=critical", "b=critical")
		m.after(2*time.Minute, "a", "b")
		m.stop()
		m.write("a", "slow")
		m.start()
		m.after(0, "a", "b")
		os.Remove(m.Dir + "/b")
		m.after(2*time.Minute, "a")
		m.stop()
		os.WriteFile(m.FailingNamesFile, []byte(`["a`), 0o600)
		m.start()
		m.after(0)
	})
}

func TestHangingChecksDelayNoOtherAndDoNotPileUp(t *testing.T) { // R17
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, "a=stuck", "b=slow", "c=critical")
		m.after(2*time.Minute+2*staggerDelay, "a", "c")
		m.after(checkTimeout, "a", "b", "c")
		if runs := m.runs.Load(); runs != 1+3+3 {
			t.Errorf("%d runs", runs)
		}
	})
}

func TestMachineWithoutChecksWaitsForPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t)
		m.write("till", "critical")
		m.after(time.Hour)
		if _, err := os.Stat(m.FailingNamesFile); m.runs.Load() > 0 || err == nil {
			t.Error("the keeper has worked by itself")
		}

		m.RescanIfNoChecks()
		m.after(0)
		m.RescanIfNoChecks() // this must not shorten the minute
		m.after(time.Minute)
		m.RunNow(t.Context())
		m.after(0, "till")
		m.paused.Store(true)
		m.after(time.Hour, "till")
		if runs := m.runs.Load(); runs != 3 {
			t.Errorf("%d runs", runs)
		}
	})
}

func TestOtherFilesAreSkippedWithAReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, ".hidden=critical", "till~=critical", "till.bak=critical", "plain=critical")
		os.Chmod(m.Dir+"/plain", 0o600)
		os.Mkdir(m.Dir+"/lib", 0o700)
		os.Symlink("/nonexistent", m.Dir+"/gone")
		m.after(3*time.Minute, "gone")
		results := m.Results()
		for _, r := range results[1:] {
			if r.State != wire.HealthSkipped || r.NoExitCodeReason == "" || len(results) != 5 {
				t.Errorf("%+v among %d files", r, len(results))
			}
		}
	})
}

func TestRestartKeepsWarningOfTooManyChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checks []string
		for i := range maxChecks + 1 {
			checks = append(checks, fmt.Sprint(i, "=slow"))
		}
		if b := newMachine(t, checks...).Blockers(); len(b) != 1 || !strings.Contains(b[0].Detail, "too many") {
			t.Errorf("got %+v while the first check runs, want the warning", b)
		}
	})
}

func TestTooManyChecksCauseAWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checks []string
		for i := range maxChecks + 1 {
			checks = append(checks, fmt.Sprint(i, "=ok"))
		}
		m := newMachine(t, checks...)
		if b := m.Blockers(); len(b) != 1 || !strings.Contains(b[0].Detail, "too many") || m.runs.Load() != maxChecks {
			t.Errorf("%d runs, and %+v", m.runs.Load(), b)
		}
	})
}

func TestOnlyProgramsCountTowardTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, "program=ok")
		links := map[string]string{"a-directory": "/", "a-text": "/etc/passwd", "z-text": "/etc/passwd"}
		for i := range maxChecks - 1 {
			links[fmt.Sprint("link", i)] = "program"
		}
		for name, target := range links {
			if err := os.Symlink(target, filepath.Join(m.Dir, name)); err != nil {
				t.Fatal(err)
			}
		}

		m.runs.Store(0)
		m.after(checkInterval)
		if runs, changes := m.runs.Load(), m.changes.Load(); runs != maxChecks || changes != 0 {
			t.Errorf("got %d runs and %d changes of the warnings, want %d and none", runs, changes, maxChecks)
		}

		m.write("surplus", "ok")
		for range 3 {
			m.RunNow(t.Context())
		}
		if runs, changes := m.runs.Load(), m.changes.Load(); runs != 4*maxChecks || changes != 1 || len(m.Blockers()) != 1 {
			t.Errorf("got %d runs and %d changes of the warnings, want %d and one lasting warning", runs, changes, 4*maxChecks)
		}

		if err := os.Remove(filepath.Join(m.Dir, "link0")); err != nil {
			t.Fatal(err)
		}
		m.after(checkInterval)
	})
}

func TestLinkIsFollowedAtItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t, "program=ok")
		for name, target := range map[string]string{"to-program": "program", "to-directory": "/", "to-text": "/etc/passwd"} {
			if err := os.Symlink(target, filepath.Join(m.Dir, name)); err != nil {
				t.Fatal(err)
			}
		}

		m.after(10 * time.Minute)
		var got []string
		for _, r := range m.Results() {
			got = append(got, fmt.Sprint(r.Name, " ", r.State, " ", r.LastRunAt != nil))
		}
		want := []string{"program ok true", "to-directory skipped false", "to-program ok true", "to-text skipped false"}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
