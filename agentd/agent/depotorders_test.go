package agent

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/agentd/depotwatch"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

func TestFailedRelaysAndDownloadsRaiseDepotWarning(t *testing.T) {
	relay, command := &wire.Order{Relay: &wire.OrderRelay{}}, &wire.Order{Depot: &wire.OrderDepot{}}
	exited := func(code int) session.Outcome { return session.Outcome{State: wire.SessionExited, ExitCode: code} }
	stuck := func(why string) session.Outcome {
		return session.Outcome{State: wire.SessionRunning, DownloadProgress: wire.OrderDownload{StuckReason: why}}
	}

	for name, c := range map[string]struct {
		order   *wire.Order
		outcome session.Outcome
		warns   bool
	}{
		"failed relay":                    {relay, exited(wire.ExitRelayNoDepot), true},
		"intercepted relay":               {relay, exited(wire.ExitRelayPin), true},
		"refused relay":                   {relay, exited(wire.ExitRelayRefused), false},
		"command with the same exit code": {command, exited(wire.ExitRelayNoDepot), false},
		"stuck download":                  {command, stuck(wire.StuckUnreachable), true},
		"depot responds with an error":    {command, stuck(wire.StuckFailing), false},
	} {
		synctest.Test(t, func(t *testing.T) {
			watcher := &depotwatch.Watcher{OnWarningChange: func() {}, CheckInAcceptedSince: func(time.Time) bool { return true },
				Probe: func(context.Context, depot.Location) error { return depot.ErrUnreachable }}
			watcher.Init()
			go watcher.Run(t.Context())
			orders := newDepotUseTracker(watcher)
			orders.recordOrderStart("s", c.order)
			orders.reportIfUnreachable("s", c.outcome)
			time.Sleep(2 * time.Minute)
			if got := watcher.Warning(); (got != nil) != c.warns {
				t.Errorf("%s: got the warning %v", name, got)
			}
		})
	}
}
