package notify

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestEachNewlyFailingCheckIsReportedOnce(t *testing.T) {
	withPlane(t, func(p *plane) {
		const another = "web has another warning health_failing"
		fail := func(names ...string) { p.locked(func() { p.checks = names }) }
		fail("paper")
		p.set("web", unhealthy)
		p.expect(time.Minute, "web has the warning health_failing")
		fail("paper", "till")
		p.expect(time.Hour, another+": till")

		fail("paper")
		p.expect(time.Minute)
		fail("paper", "till")
		p.expect(time.Minute)

		fail("paper")
		p.expect(time.Hour)
		p.stop()
		fail("paper", "till")
		p.start()
		p.expect(time.Minute, another+": till")

		p.locked(func() { p.offline = true })
		fail("<!channel>")
		p.expect(time.Minute)
		p.locked(func() { p.offline = false })
		p.expect(time.Hour, another)
	})
}

func TestSummaryOfManyChecksFitsDiscord(t *testing.T) {
	checks := reportedChecks{}
	for i := range 64 {
		checks[fmt.Sprintf("the health check release/%0100d fails", i)] = time.Time{}
	}
	why := cause{newFailingCheck, true, checks.names()}
	single := wire.Notification{Machine: wire.Machine{Name: strings.Repeat("n", 253)}}
	setEventAndSummary(&single, single.Machine.Name, why)
	_, group := why.groupEventAndPhrase()

	for _, summary := range []string{single.Summary, group + strings.Repeat(single.Machine.Name+", ", 3)} {
		if len(summary) > 1900 || strings.Count(summary, "release/") != 9 || !strings.Contains(summary, " and 55 more") {
			t.Errorf("got %d bytes, want at most 1900 that name 9 checks and count 55: %s", len(summary), summary)
		}
	}
}
