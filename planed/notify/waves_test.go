package notify

import (
	"context"
	"crypto/x509"
	"fmt"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/planed/expirywarn"
	"fleet.example/fleet/planed/store"
)

// kiosks adds machines that check regularly.
func (p *plane) kiosks(n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("k%03d", i))
		p.set(ids[i], 0)
	}
	return ids
}

// silence stops the checks of machines. Their last checks are spread over the past interval.
func (p *plane) silence(ids ...string) {
	p.locked(func() {
		for i, id := range ids {
			p.last[id] = time.Now().Add(-time.Duration(i%30) * time.Second)
		}
	})
}

// resume starts the checks of machines again, one after the other.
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
			Certificates: func() map[string]*x509.Certificate {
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
