package notify

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestSessionsAreReportedOncePerIncrease(t *testing.T) {
	withPlane(t, func(p *plane) {
		const round = 11 * time.Second
		count := func(waiting, unread int) {
			p.locked(func() { p.sessions = wire.SessionCounts{Waiting: waiting, FinishedUnread: unread} })
		}
		count(1, 0)
		p.expect(round, "web: 1 session is waiting for input")

		count(0, 0) // answered, and waiting again within the rate limit
		p.expect(round)
		count(1, 0)
		p.expect(round)
		p.expect(time.Hour, "web: 1 session is waiting for input")

		count(2, 1)
		p.expect(time.Hour, "web: 2 sessions are waiting for input, 1 session has finished and is unread")
		p.stop()
		p.start()
		count(0, 1)
		p.expect(time.Hour)

		p.locked(func() { p.offline = true })
		count(0, 3)
		p.expect(time.Minute)
		p.locked(func() { p.offline = false })
		p.expect(time.Hour, "web: 3 sessions have finished and are unread")
	})
}

func TestSecondQuestionIsReportedWhileCountStaysOne(t *testing.T) {
	withPlane(t, func(p *plane) {
		const waiting = "web: 1 session is waiting for input"
		total := func(n int) { p.locked(func() { p.sessionNotices = n }) }
		p.locked(func() { p.sessions.Waiting = 1 })
		total(5)
		p.expect(time.Hour, waiting)
		total(6)
		p.expect(time.Hour, waiting)
		p.stop()
		p.start()
		p.expect(time.Hour)
		total(1) // the machine's disk was restored
		p.expect(time.Hour)
		total(2)
		p.expect(time.Hour, waiting)
	})
}
