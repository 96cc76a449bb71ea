package notify

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/expirywarn"
	"fleet.example/fleet/planed/store"
)

// kiosks adds machines that check in regularly.
func (p *plane) kiosks(n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("k%03d", i))
		p.set(ids[i], 0)
	}
	return ids
}

// silence stops the check-ins of machines. Their last check-ins are spread over the past interval.
func (p *plane) silence(ids ...string) {
	p.locked(func() {
		for i, id := range ids {
			p.last[id] = time.Now().Add(-time.Duration(i%30) * time.Second)
		}
	})
}

// resume starts the check-ins of machines again, one after the other.
func (p *plane) resume(over time.Duration, ids ...string) {
	for _, id := range ids {
		p.locked(func() { delete(p.last, id) })
		time.Sleep(over / time.Duration(len(ids)))
	}
}

func TestMachinesThatGoSilentTogetherAreOneEvent(t *testing.T) {
	withPlane(t, func(p *plane) {
		site := p.kiosks(40)
		p.silence(site...)
		p.expect(150*time.Second, "40 machines are absent: k000, k001, k002 and 37 more")
		p.resume(4*time.Minute, site...)
		p.expect(time.Hour, "40 machines have returned: k000, k001, k002 and 37 more")
	})
}

func TestPlaneThatWasCutOffSaysSoAfterwards(t *testing.T) {
	withPlane(t, func(p *plane) {
		all := append(p.kiosks(498), "web", "db")
		p.locked(func() { p.offline = true })
		p.silence(all...)
		p.expect(20 * time.Minute)
		p.stop()
		p.start()
		p.locked(func() { p.offline = false })
		p.resume(5*time.Minute, all...)
		p.expect(time.Hour, "500 machines are absent and none is present: the plane seems to be cut off from the network",
			"500 machines have returned: db, k000, k001 and 497 more")
	})
}

func TestMachineThatIsSilentAgainHasNotReturned(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.silence("web")
		p.expect(160*time.Second, "web is absent")
		for range 10 {
			p.resume(100*time.Second, "web")
			p.silence("web")
			p.expect(160 * time.Second)
		}
		p.resume(0, "web")
		p.expect(4*time.Minute, "web has returned")
	})
}

func TestLabelAllowsSilence(t *testing.T) {
	withPlane(t, func(p *plane) {
		allow := func(id, value string) {
			p.locked(func() { p.labels[id] = map[string]string{naming.SilenceLabel: value} })
		}

		laptops := p.kiosks(10)
		for _, id := range laptops {
			allow(id, "forever")
		}

		allow("web", "12h")
		p.silence(append(laptops, "web")...)
		p.expect(11 * time.Hour)
		p.resume(time.Hour, "web")
		p.silence("web")
		p.expect(12*time.Hour - time.Minute)
		p.expect(2*time.Minute, "web is absent")
		allow("k000", "1d")
		p.expect(5*time.Minute, "k000 is absent")
	})
}

func TestExpiryIsReportedAheadAndWhenItHappens(t *testing.T) {
	withPlane(t, func(p *plane) {
		certificate := &x509.Certificate{NotBefore: time.Now(), NotAfter: time.Now().Add(8 * time.Hour)}
		p.stop()
		p.watch = &expirywarn.Watch{
			CertificatesByKind: func() map[string]*x509.Certificate {
				return map[string]*x509.Certificate{wire.ExpiryCertificate: certificate}
			},
			Tokens: func(context.Context) ([]store.Token, error) { return nil, nil },
		}

		p.start()
		p.expect(5 * time.Hour)
		p.expect(2*time.Hour, "the plane's certificate expires on 2000-01-01")
		p.stop()
		p.start()
		p.expect(5*time.Hour, "the plane's certificate expired on 2000-01-01")
	})
}

func (p *plane) restartGrouped() {
	p.stop()
	p.grouped = true
	p.start()
}

// spread gives one machine after another a problem.
func (p *plane) spread(t problem, over time.Duration, ids []string) {
	for _, id := range ids {
		p.set(id, t)
		time.Sleep(over / time.Duration(len(ids)))
	}
}

func TestOneCauseIsOneEvent(t *testing.T) {
	for _, c := range []struct {
		problem      problem
		begins, ends string
	}{
		{blocked, "are blocked (disk_floor)", "are no longer blocked"},
		{unhealthy, "have the warning health_failing (db)", "no longer have the warning health_failing"},
		{versionFailed, "have the warning version_failed", "no longer have the warning version_failed"},
		{cloned, "seem to be cloned", ""},
	} {
		withPlane(t, func(p *plane) {
			p.restartGrouped()
			p.locked(func() { p.checks = []string{"db"} })
			const format = "200 machines %s: k000, k001, k002 and 197 more"
			all := p.kiosks(200)
			p.spread(c.problem, 0, all)
			p.expect(time.Hour, fmt.Sprintf(format, c.begins))
			if c.problem == unhealthy {
				p.locked(func() { p.checks = []string{"db", "till"} })
				p.expect(time.Hour, fmt.Sprintf(format, "have another warning health_failing (till)"))
			}

			p.spread(0, 0, all)
			if c.ends == "" {
				p.expect(time.Hour)
			} else {
				p.expect(time.Hour, fmt.Sprintf(format, c.ends))
			}
		})
	}
}

func TestSpreadingCauseSendsFewEventsAndDelaysNoOther(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.restartGrouped()
		all := p.kiosks(200)
		p.set(all[0], unhealthy)
		p.expect(10*time.Second, "k000 has the warning health_failing")
		p.spread(unhealthy, 13*time.Minute, all[1:])
		p.set("db", cloned)
		synctest.Sleep(10 * time.Second)
		p.locked(func() {
			if !slices.Contains(p.sent, "two machines seem to use the credential of db") {
				t.Error("an event with another cause was delayed")
			}
		})

		time.Sleep(time.Hour)
		p.locked(func() {
			covered := 1
			for _, summary := range p.sent {
				var count int
				fmt.Sscanf(summary, "%d machines", &count)
				covered += count
			}
			if len(p.sent) > 6 || covered != len(all) {
				t.Errorf("want at most 6 more events that cover all %d machines, got %q", len(all), p.sent)
			}
		})
	})
}

func TestExistingProgramGetsEachMachineAndBacksOffAsAWhole(t *testing.T) {
	withPlane(t, func(p *plane) {
		p.locked(func() { p.offline = true })
		p.spread(unhealthy, 0, p.kiosks(200))
		p.expect(13 * time.Minute)

		p.locked(func() {
			if p.attempts > 11 { // two at first, and one after each delay
				t.Errorf("%d attempts in 13 minutes, want at most 11", p.attempts)
			}
			p.offline = false
		})

		time.Sleep(time.Hour)
		p.locked(func() {
			if len(p.sent) != 200 {
				t.Errorf("%d events, want one for each of the 200 machines", len(p.sent))
			}
		})
	})
}
