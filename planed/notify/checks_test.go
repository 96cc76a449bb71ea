package notify

import (
	"testing"
	"time"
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
