package web

import (
	"context"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/history"
	"fleet.example/fleet/planed/machine"
)

func TestDayOfBarShowsItsPartOfAnOutage(t *testing.T) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	events := []wire.Event{
		{Kind: wire.EventUnhealthy, At: wire.Time{Time: start}, DurationS: new(int64(600))},
		{Kind: wire.EventAbsent, At: wire.Time{Time: start.Add(21 * time.Hour)}, DurationS: new(int64(8 * 3600))},
	}
	for i, want := range []historyBarDay{{"absent", "2026-01-01: absent 3h, unhealthy 10m"}, {"absent", "2026-01-02: absent 5h"}, {"well", "2026-01-03: no outage"}} {
		if got := newHistoryBarDay(start.AddDate(0, 0, i), events, true); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestHistoryAndProblemsFitScreensInChromium(t *testing.T) {
	tier.Slow(t)
	if ranInOwnNetwork(t) {
		return
	}
	s := newSite(t)
	s.pages.ServerOverview = func(context.Context, machine.Requester) (wire.Overview, error) {
		return wire.Overview{LowDisk: &wire.LowDisk{FreeBytes: 900 << 20, AuditLogBytes: 300 << 20}}, nil
	}
	ago := func(days int) time.Time { return s.clock.Now().AddDate(0, 0, -days) }
	s.clock.Advance(-25 * oneDay)
	away := s.running("kiosk-2", "shop")
	s.clock.Advance(25 * oneDay)
	s.running("kiosk-at-the-station", "shop", wire.Blocker{Code: wire.CodeHealthFailing, Severity: wire.SeverityWarn, Detail: "the health check app=2.0 fails"})
	must(t, s.store.RecordPlaneStart(t.Context(), machine.Epoch{DowntimeStartedAt: ago(20), StoreOpenedAt: ago(20).Add(time.Hour)}, ago(25)))
	must(t, s.store.RecordPresence(t.Context(), []history.PresenceObservation{{MachineID: away, Absent: true, LastCheckIn: ago(9)},
		{MachineID: away, LastCheckIn: ago(8)}, {MachineID: away, Absent: true, LastCheckIn: ago(2), StopReason: wire.ReasonSignal}}))
	s.clock.Advance(5 * time.Minute)

	b := s.chromium()
	b.reach("sign-in", "Sign in as dana", chromedp.Navigate(s.srv.URL+"/web/sign-in?link="+s.link("dana").Reveal()))
	b.reach("problems", "planed audit prune", click("button.main"))
	b.reach("absent", "was ready", click(`nav a[href="/machines"]`))
	b.reach("history", "2d00h so far", click("tbody a"))
}
