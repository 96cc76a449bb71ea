//go:build integration

package e2e

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/workstation/release/planner"
)

// TestPilotsPromotionAndNewSecret has the pilot kiosk-1, the laptop kiosk-2, and kiosk-3, which is flashed during the pilot.
func TestPilotsPromotionAndNewSecret(t *testing.T) { // R51, R53
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	use, _ := w.startDepot()
	w.must("fleet", use...)
	s := w.openShops()
	s.build("v1", 0)
	s.types(w, "Publish a version", 0)
	s.letsJobPublish()
	s.setZone(s.near, 0)
	s.setZone(s.far, 12*time.Hour)
	if err := s.far.PowerOff(t.Context()); err != nil {
		t.Fatal(err)
	}

	w.must("fleet", "label", "kiosk-1", "ring=beta")
	s.build("v2", 0)
	s.types(s.ci.world, "Try a version on a few machines", 0)
	s.wantTill("kiosk-1", "v1", "v2")
	w.must("fleet", "admit", "kiosk-3", "--label", "role=kiosk", "--with-each", "--out", w.dir+"/admissions")
	s.joins("kiosk-3")
	s.wantTill("kiosk-3", "v1")

	w.must("fleet", "wait", "kiosk-2", "--for", "absent", "--timeout", longTimeout)
	now := time.Now().UTC()
	s.page = strings.ReplaceAll(s.page, "02:00-04:00", now.Add(-3*time.Hour).Format("15:04-")+now.Add(3*time.Hour).Format("15:04"))
	s.types(w, "Promote a version", 0)
	s.awaitTill("v2", planner.Counts{Current: 2, Behind: 1})
	s.wantTill("kiosk-3", "v1", "v2")

	s.saveScript("secrets/kiosk-3", "changed\n")
	s.types(w, "Change one machine's secret", 0)
	s.nothing(s.near, "kiosk-3", "grep -qx changed ~/till/current/secret || echo the old secret")
	s.awaitTill("v2", planner.Counts{Current: 2, Behind: 1})

	s.keepsVersionOfJob()
	s.laptopCatchesUpInWindow()
	s.wantTill("kiosk-1", "v1", "v2")

	w.must("fleet", "label", "kiosk-1", "role-")
	w.poll("kiosk-1 to leave the release", func() error {
		if has := w.show("kiosk-1").Releases; len(has) > 0 {
			return fmt.Errorf("it has %v", has)
		}
		return nil
	})
}

// setZone gives a host a time zone with a fixed offset, in the format of RFC 8536.
func (s *shops) setZone(h *lab.Host, offset time.Duration) {
	zone := append([]byte("TZif"), make([]byte, 32)...)
	for _, n := range []uint32{1, 4, uint32(offset.Seconds())} { // the counts of types and characters, and the type's offset
		zone = binary.BigEndian.AppendUint32(zone, n)
	}
	if err := h.Put("root", s.saveScript("zone", string(zone)+"\x00\x00LAB\x00"), "/etc/zone", 0o644); err != nil {
		s.t.Fatal(err)
	}
	s.sh(h, "root", "mv /etc/zone /etc/localtime && sync /etc/localtime /etc")
}

func (s *shops) keepsVersionOfJob() {
	awaitCheck := func(stopped bool) {
		s.poll("the check of kiosk-1", func() error {
			if has := s.show("kiosk-1").Releases; len(has) != 1 || has[0].HealthCheckStopped != stopped {
				return fmt.Errorf("want it stopped: %v, got %#v", stopped, has)
			}
			return nil
		})
	}

	s.fails(8, "", "team", "rm", "ci") // the laptop is away
	awaitCheck(true)
	s.must("fleet", "release", "keep", "till")
	awaitCheck(false)
}

// laptopCatchesUpInWindow starts the laptop twelve hours before its window, and then lets that time pass in its zone.
func (s *shops) laptopCatchesUpInWindow() {
	if o := s.order("kiosk-2/" + s.till().Machines[1].OpenOrFailedOrder); time.Until(o.ExpiresAt.Time) < 29*24*time.Hour {
		s.t.Errorf("the order waits only until %v", o.ExpiresAt)
	}
	if err := s.far.Start(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}

	s.must("fleet", "wait", "kiosk-2", "--for", "ready", "--timeout", longTimeout)
	s.must("fleet", "run", "kiosk-2", "--id", "later", "--detach", "--", "true")
	s.must("fleet", "order", "wait", "later", "--timeout", longTimeout)
	s.wantTill("kiosk-2", "v1")
	s.setZone(s.far, 0)
	s.wantTill("kiosk-2", "v1", "v2")
}

func TestVersionsThatReleaseHasEndedStayEnded(t *testing.T) { // R53
	t.Parallel()
	lab.Need(t)
	released.Each(t, []released.Release{released.Fourth}, func(t *testing.T, old released.Release) {
		before := newWorldOf(t, old.Need(t).Bin)
		before.env = append(before.env, "FLEET_UPDATES=never")
		u := &upgrade{before: before, now: before.withPrograms(bin)}
		before.install(before.host(lab.HostSpec{}), "dana", "web")
		use, stop := before.startDepot()
		u.stopDepot = stop
		before.must("fleet", use...)
		before.must("fleet", "team", "init", before.dir+"/team")
		before.must("fleet", "label", "web", "role=kiosk", "ring=beta")
		before.must("fleet", "run", "-l", "role=kiosk", "--release", "till=v1", "--", "true")
		before.must("fleet", "run", "-l", "ring=beta", "--release", "till=v2", "--", "true")
		before.fails(1, "", "run", "-l", "role=kiosk", "--release", "till=v3", "--", "false")

		w := u.now
		u.change(before, w)
		w.must("fleet", "update", "web")
		w.must("fleet", "team", "upgrade", "--yes")
		w.must("fleet", "admit", "stable", "--label", "role=kiosk", "--out", w.dir+"/admissions")
		w.must("fleet", "admit", "pilot", "--label", "ring=beta", "--out", w.dir+"/admissions")
		w.must("fleet", "run", "web", "--release", "till=v4", "--", "true")
		till := (&shops{world: w, mo: &computer{world: w}}).till()
		var got []string
		for _, m := range till.Machines {
			got = append(got, fmt.Sprint(m.Name, " ", m.TargetVersion, " ", m.OrderOnItsWay))
		}
		if want := []string{"pilot v2 true", "web v4 false"}; !slices.Equal(got, want) || till.BlockingProblem != nil {
			t.Errorf("want %q, got %q and %v", want, got, till.BlockingProblem)
		}
		w.fails(9, "version_not_good", "release", "promote", "till=v1", "--json")
	})
}
