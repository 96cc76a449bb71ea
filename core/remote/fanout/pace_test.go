package fanout

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// Each letter of a case is a machine: it succeeds (s), fails (f), is unreachable (u), is disabled (d), is skipped (k) or has no link
// (n). The work on each takes one second.
func TestPartOverSSHKeepsItsPace(t *testing.T) {
	for _, c := range []struct {
		machines  string
		canary    int
		maxFailed int
		tried     int
		ordered   int
		seconds   int
	}{
		{machines: "ssssun", tried: 5, ordered: 2, seconds: 1},
		{machines: "usssn", canary: 1, tried: 4, ordered: 2, seconds: 3},
		{machines: "nfsss", canary: 2, tried: 2, ordered: 0, seconds: 1},
		{machines: "sfsn", canary: 1, tried: 3, ordered: 1, seconds: 2},
		{machines: "fsssn", maxFailed: 1, tried: 1, ordered: 0, seconds: 1},
		{machines: "dsssn", canary: 1, tried: 4, ordered: 1, seconds: 3},
		{machines: "dfssn", canary: 1, tried: 2, ordered: 0, seconds: 2},
		{machines: "kfssn", canary: 1, tried: 2, ordered: 0, seconds: 2},
		{machines: "ddsn", maxFailed: 1, tried: 3, ordered: 1, seconds: 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			var machines []lookup.Machine
			var order []int
			for kind := range strings.SplitSeq(c.machines, "") {
				m := lookup.Machine{Name: kind, Link: &localstate.Link{}}
				if kind == "n" {
					m.Link = nil
				}
				order = append(order, len(machines))
				machines = append(machines, m)
			}

			var mu sync.Mutex
			tried := 0
			do := func(_ context.Context, o *MachineCall) (Outcome, error) {
				mu.Lock()
				tried++
				mu.Unlock()
				<-time.After(time.Second)
				return Outcome{NotAttempted: o.Name == "k"}, map[string]error{"f": io.EOF, "d": io.ErrClosedPipe, "u": fault.New(fault.Unreachable, "down", "down")}[o.Name]
			}

			call := &command.Call{Stdout: command.NewText(io.Discard), Stderr: command.NewText(io.Discard), Getenv: func(string) string { return "" }}
			report := NewReporter(factory.CallOf(call), machines, Layout{})
			selection := &Selection{Parallel: 8, MaxFailed: c.maxFailed, CanaryCount: c.canary}
			selection.Spec.IsNotAttemptedError = func(err error) bool { return err == io.ErrClosedPipe }
			began := time.Now()

			unreached, failures := selection.RunEachReachable(t.Context(), report, order, do)
			if want := strings.Count(c.machines, "f"); failures != want {
				t.Errorf("%+v: got %d failures, want %d", c, failures, want)
			}

			sum := report.Counts()
			took := int(time.Since(began).Seconds())
			if tried != c.tried || len(unreached) != c.ordered || took != c.seconds || sum.OK+sum.Failed+sum.NotBegun+len(unreached) != len(machines) {
				t.Errorf("%+v: tried %d, ordered %d, took %d s", c, tried, len(unreached), took)
			}
		})
	}
}
