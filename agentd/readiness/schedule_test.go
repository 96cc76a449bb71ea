package readiness

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestBlockedMachineIsProbedSoon(t *testing.T) { // R30
	synctest.Test(t, func(t *testing.T) {
		k := &Keeper{hasProbed: true}
		k.Init()
		result := make(chan string)
		go k.probeLoop(t.Context(), func(context.Context) { k.blockersByProbe["host"] = []wire.Blocker{{Severity: <-result}} })

		probesAfter := func(severity string, seconds ...time.Duration) {
			t.Helper()
			for _, s := range seconds {
				began, want := time.Now(), s*time.Second
				result <- severity
				if got := time.Since(began); got < want || got > want+want/10 {
					t.Fatalf("the probes ran after %v, want %v", got, want)
				}
			}
		}

		probesAfter(wire.SeverityBlock, 0, 15, 30, 60, 120, 240, 300, 300)
		go k.ProbeNow(t.Context())
		probesAfter(wire.SeverityBlock, 0, 15)
		probesAfter(wire.SeverityWarn, 30, 300)
		probesAfter(wire.SeverityBlock, 300, 15)
	})
}

func TestNewNumbersAloneDoNotChangeCheckIn(t *testing.T) {
	k, _, write := keeper(t, clean)
	reports := func(found, want string) {
		t.Helper()
		write(strings.Replace(lingers, `"code"`, `"detail":"`+found+`","code"`, 1))
		k.probe(t.Context())
		if s, _ := k.CheckInReport(); s.Blockers[0].Detail != want {
			t.Fatalf("got %q, want %q", s.Blockers[0].Detail, want)
		}
	}

	reports("200 MiB free", "200 MiB free")
	reports("99 MiB free", "200 MiB free")
	k.findingsReplacedAt = k.findingsReplacedAt.Add(-numbersUpdateInterval)
	reports("99 MiB free", "99 MiB free")
	reports("read-only", "read-only")
}
