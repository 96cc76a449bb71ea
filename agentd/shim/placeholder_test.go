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
		{name: "past the limit", timeoutS: 3599, want: &Result{ExitCode: wire.ExitNotRun, CauseCode: wire.OrderTimedOut}},
		{name: "cancelled", stop: wire.OrderStopped, want: &Result{ExitCode: wire.ExitCutOff, CauseCode: wire.OrderStopped}},
		{name: "killed", stop: wire.OrderKilled, want: &Result{ExitCode: wire.ExitCutOff, CauseCode: wire.OrderKilled}},
		{name: "missing", err: fs.ErrNotExist, want: &Result{ExitCode: 127}},
	} {
		t.Run(c.name, func(t *testing.T) {
			config := &Config{SessionDir: t.TempDir(), CarrierPath: "agentd", TimeoutS: c.timeoutS}
			if err := os.MkdirAll(filepath.Join(config.SessionDir, StopsDir), 0o700); err != nil {
				t.Fatal(err)
			}
			if c.stop != "" {
				RecordStopRequest(config.SessionDir, c.stop, time.Now())
			}

			var plan placeholderPlan
			synctest.Test(t, func(t *testing.T) {
				pending := make(chan programLookup, 1)
				defer time.AfterFunc(time.Hour, func() { pending <- programLookup{path: "agentd", err: c.err} }).Stop()
				plan = awaitPlan(config, pending)
			})

			got, ended := ReadResult(filepath.Join(config.SessionDir, ResultFile))
			if c.want == nil && (ended || plan.Path != "agentd") {
				t.Errorf("got the plan %+v and the result %+v, want the carrier to start", plan, got)
			}
			if c.want != nil && (got != *c.want || plan.FailureExit == nil || plan.FailureExit.Code != got.ExitCode) {
				t.Errorf("got the plan %+v and the result %+v, want %+v", plan, got, *c.want)
			}
		})
	}
}
