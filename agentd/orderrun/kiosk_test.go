package orderrun

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

// kiosk is a machine in a synctest bubble. Its script makes a change, and its undo takes the change back.
type kiosk struct {
	phases  wire.OrderPhases
	timeout time.Duration
	startBy time.Time
	window  wire.DailyWindow
	checks  *ReleaseChecks
	lag     time.Duration // how far the clock is behind the plane's

	// These functions replace what a step does. Each step takes half a second before them.
	script, verify, undo func(ctx context.Context) int
	check, previousCheck func(ctx context.Context) int
	offline              func() bool
	cutAt                int // the power is cut at this operation; 0: never
	diskFull             bool
	pendingUntil         time.Time // a shutdown is scheduled until then
	goesDownAt           time.Time // a shutdown is underway from then on, and takes three seconds
	rebootFails          bool
	asleep               bool
	bootTakes            time.Duration // how long the services take to start
	inhibited            func() bool   // a program blocks shutdowns, and only a reboot in spite of it works
	keyEnds              time.Duration // after the start; 0: never
	depotDown            bool

	began    time.Time
	bootedAt time.Time
	changed  bool
	boots    int
	ops      int
	saved    phaseState
	results  map[string]shim.Result
	events   []string // the steps and the reboots
	output   string

	mu     sync.Mutex
	causes []string
}

// down is the value of the panic with which a kiosk goes down.
type down struct{}

func onKiosk(t *testing.T, name string, test func(t *testing.T, k *kiosk)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			phases := wire.OrderPhases{Verify: &wire.OrderScript{Name: "healthy.sh"}, Undo: &wire.OrderScript{}, WithinS: 60}
			test(t, &kiosk{phases: phases, began: time.Now(), saved: phaseState{Phase: wire.PhaseDownload}, results: map[string]shim.Result{}})
		})
	})
}

// finish starts a phaseRunner after each boot, until the order has a result.
func (k *kiosk) finish() (result *shim.Result) {
	for result == nil {
		result = k.runUntilDown()
	}
	return result
}

func (k *kiosk) runUntilDown() *shim.Result {
	defer func() {
		if cause := recover(); cause == (down{}) {
			k.boots++
			k.bootedAt = time.Now()
			k.pendingUntil = time.Time{}
			k.goesDownAt = time.Time{}
		} else if cause != nil {
			panic(cause)
		}
	}()

	c := phaseRunner{phaseState: k.saved, machine: k, phases: &k.phases, scriptTimeout: k.timeout, startBy: k.startBy, currentBootID: fmt.Sprint(k.boots),
		window: k.window, healthChecks: k.checks}
	return c.run()
}

// expect finishes the order. `want` is its exit code, its code and the phase that has failed.
func (k *kiosk) expect(t *testing.T, want, events string) {
	t.Helper()
	r := k.finish()
	got := strings.Join(strings.Fields(fmt.Sprint(r.ExitCode, " ", r.CauseCode, " ", r.FailedPhase)), " ")
	if happened := strings.Join(slices.Compact(slices.Clone(k.events)), " "); got != want || happened != events {
		t.Errorf("the result is %q after %q, want %q after %q\n%s", got, happened, want, events, k.output)
	}
}

func (k *kiosk) age() time.Duration { return time.Since(k.began) }

func (k *kiosk) count(event string) (n int) {
	for _, e := range k.events {
		if e == event {
			n++
		}
	}
	return n
}

func (k *kiosk) op() {
	k.ops++
	if k.ops == k.cutAt || !k.goesDownAt.IsZero() && time.Since(k.goesDownAt) >= 3*time.Second {
		panic(down{})
	}
}

func (k *kiosk) stageFilesAndScripts(context.Context) error {
	k.op()
	return nil
}

func (k *kiosk) savePhaseState(s phaseState) error {
	k.op()
	if k.diskFull {
		return errors.New("disk full")
	}
	k.saved = s
	k.op()
	return nil
}

func (k *kiosk) runStep(ctx context.Context, step string, limit time.Duration) shim.Result {
	if step == wire.PhaseUndoVerify && k.checks == nil { // the same script runs
		step = wire.PhaseVerify
	}

	k.clearStepResult(step)
	k.events = append(k.events, step)
	k.changed = k.changed || step == wire.PhaseScript
	k.op()

	job, cancel := context.WithCancel(ctx)
	defer cancel()

	if limit > 0 {
		defer time.AfterFunc(limit, cancel).Stop()
	}

	var r shim.Result
	sleep(job, time.Second/2)
	if does := map[string]func(context.Context) int{wire.PhaseScript: k.script, wire.PhaseVerify: k.verify, wire.PhaseUndo: k.undo,
		stepCheck: k.check, wire.PhaseUndoVerify: k.previousCheck}[step]; does != nil {
		r.ExitCode = does(job)
	}

	switch {
	case ctx.Err() != nil:
		r = shim.Result{ExitCode: 143, CauseCode: wire.OrderStopped}
	case job.Err() != nil:
		r = shim.Result{ExitCode: 143, CauseCode: wire.OrderTimedOut}
	case step == wire.PhaseUndo && r.ExitCode == 0:
		k.changed = false
	}

	if !k.diskFull {
		k.results[step] = r
	}

	k.op()
	return r
}

func (k *kiosk) lastStepResult(step string) (shim.Result, bool) {
	r, known := k.results[step]
	return r, known
}

func (k *kiosk) clearStepResult(step string) { delete(k.results, step) }

func (k *kiosk) reportAndReachPlane(ctx context.Context) error {
	k.op()
	if k.offline != nil && k.offline() {
		sleep(ctx, 10*time.Second)
		return errors.New("no answer")
	}
	return nil
}

func (k *kiosk) runStepQuietly(ctx context.Context, step string, limit time.Duration) shim.Result {
	return k.runStep(ctx, step, limit)
}

func (k *kiosk) reachDepot(ctx context.Context) error {
	if k.depotDown {
		return sleep(ctx, time.Hour)
	}
	return nil
}

func (k *kiosk) isBooting() bool { return k.boots > 0 && time.Since(k.bootedAt) < k.bootTakes }

func (k *kiosk) shutdownInhibitors() string {
	if k.inhibited != nil && k.inhibited() {
		return "the till"
	}
	return ""
}

func (k *kiosk) reboot(_ context.Context, despiteInhibitors bool) error {
	if !despiteInhibitors && k.shutdownInhibitors() != "" {
		return errors.New("operation inhibited")
	}
	if k.rebootFails {
		return errors.New("sudo: a password is required")
	}
	k.events = append(k.events, "reboot")
	panic(down{})
}

func (k *kiosk) shutdownPending() bool {
	return k.shutdownUnderway() || time.Now().Before(k.pendingUntil)
}

func (k *kiosk) shutdownUnderway() bool {
	k.op()
	return !k.goesDownAt.IsZero() && !time.Now().Before(k.goesDownAt)
}

func (k *kiosk) planeClockOffset(context.Context) time.Duration { return k.lag }

func (k *kiosk) zone() *time.Location { return time.FixedZone("", 3600) }

func (k *kiosk) isSignerOrAuthorRejected(context.Context) bool {
	return k.keyEnds > 0 && k.age() >= k.keyEnds
}

func (k *kiosk) sleptSinceLastCall() bool {
	defer func() { k.asleep = false }()
	return k.asleep
}

func (k *kiosk) stopRequestCauses() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.causes
}

func (k *kiosk) stop() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.causes = append(k.causes, wire.OrderStopped)
}

func (k *kiosk) printf(format string, args ...any) { k.output += fmt.Sprintf(format+"\n", args...) }

func exits(code int) func(context.Context) int { return func(context.Context) int { return code } }

func hangs(ctx context.Context) int {
	<-ctx.Done()
	return 0
}

// failsIf returns a step that exits with 1 if the condition holds.
func failsIf(condition func() bool) func(context.Context) int {
	return func(context.Context) int {
		if condition() {
			return 1
		}
		return 0
	}
}

func (k *kiosk) isChanged() bool { return k.changed }
