package shim

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOrderThatWaitsForItsDirectoryCanEnd(t *testing.T) { // R43
	for _, c := range []struct {
		name     string
		timeoutS float64
		stop     string
		err      error
		want     *Result // nil if the carrier starts
	}{
		{name: "no limit"},
		{name: "within the limit", timeoutS: 3601},
		{name: "past the limit", timeoutS: 3599, want: &Result{Exit: wire.ExitNotRun, Code: wire.OrderTimedOut}},
		{name: "cancelled", stop: wire.OrderStopped, want: &Result{Exit: wire.ExitCutOff, Code: wire.OrderStopped}},
		{name: "killed", stop: wire.OrderKilled, want: &Result{Exit: wire.ExitCutOff, Code: wire.OrderKilled}},
		{name: "missing", err: fs.ErrNotExist, want: &Result{Exit: 127}},
	} {
		t.Run(c.name, func(t *testing.T) {
			config := &Config{Dir: t.TempDir(), Carrier: "agentd", TimeoutS: c.timeoutS}
			if err := os.MkdirAll(filepath.Join(config.Dir, StopsDir), 0o700); err != nil {
				t.Fatal(err)
			}
			if c.stop != "" {
				RecordStop(config.Dir, c.stop, time.Now())
			}

			var plan launchPlan
			synctest.Test(t, func(t *testing.T) {
				pending := make(chan programLookup, 1)
				defer time.AfterFunc(time.Hour, func() { pending <- programLookup{path: "agentd", err: c.err} }).Stop()
				plan = awaitPlan(config, pending)
			})

			got, ended := ReadResult(filepath.Join(config.Dir, ResultFile))
			if c.want == nil && (ended || plan.Path != "agentd") {
				t.Errorf("got the plan %+v and the result %+v, want the carrier to start", plan, got)
			}
			if c.want != nil && (got != *c.want || plan.Failure == nil || plan.Failure.Code != got.Exit) {
				t.Errorf("got the plan %+v and the result %+v, want %+v", plan, got, *c.want)
			}
		})
	}
}
