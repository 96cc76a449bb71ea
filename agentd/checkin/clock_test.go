package checkin

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/clock"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// host has simulated clocks that a test can set.
type host struct {
	mu     sync.Mutex
	began  time.Time
	ahead  time.Duration // how far the wall clock is ahead
	asleep time.Duration // how long the host has slept in total
	synced bool
	onRead func() // if set, runs before each reading, with mu held
}

func (h *host) source() clock.Source {
	return clock.Source{
		Read: func() clock.Reading {
			h.mu.Lock()
			defer h.mu.Unlock()
			if h.onRead != nil {
				h.onRead()
			}
			ran := time.Since(h.began)
			return clock.Reading{Wall: time.Now().Add(h.ahead + h.asleep).Round(0), Mono: ran, SinceBoot: time.Hour + ran + h.asleep}
		},
		Synced: func() bool { h.mu.Lock(); defer h.mu.Unlock(); return h.synced },
	}
}

// change waits until the check-in loop is idle, and then calls f with h.mu held.
func (h *host) change(f func()) {
	synctest.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
}

// onHost runs f while a loop is running on a host with simulated clocks.
func onHost(t *testing.T, p *fake, f func(h *host, l *Loop)) {
	t.Helper()
	s := credential.Open(credential.Dir(t.TempDir()))
	if _, err := s.Install(&wire.Credential{Schema: wire.SchemaCredential, MachineID: wire.NewMachineID(), Generation: 7,
		Secret: secret.New("fm_").Reveal(), Plane: wire.PlaneEndpoint{URL: "https://p.example", RootsPEM: "system"}}, false); err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		h := &host{began: time.Now(), synced: true}
		l := &Loop{Credentials: s, BuildBody: func() wire.CheckBody { return wire.CheckBody{} }, Log: hclog.NewNullLogger(), Clock: clock.New(h.source()),
			Dial: func(credential.PlaneConfig, *wire.CredentialGate) (PlaneClient, error) { return p, nil }}
		initSteady(l)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { l.Run(ctx); close(done) }()
		synctest.Wait()
		f(h, l)
		cancel()
		<-done
	})
}

func TestCheckInAfterWakeWaitsForClockUpToLimit(t *testing.T) { // R10, R17, R27
	p := &fake{answer: ok(3600)}
	onHost(t, p, func(h *host, _ *Loop) {
		time.Sleep(time.Minute)
		h.change(func() { h.asleep += 8 * time.Hour; h.synced = false })
		time.Sleep(wakeInterval + time.Second) // long enough for the loop to notice that the host slept
		if n := len(p.times()); n != 1 {
			t.Errorf("%d checks by a clock that is not synchronized", n)
		}

		h.change(func() { h.ahead = -3 * time.Second; h.synced = true })
		time.Sleep(5 * time.Second) // long enough for the loop to notice the clock step and make the check-in
		if n := len(p.times()); n != 2 {
			t.Errorf("%d checks although the clock is right", n)
		}

		// If the clock is never synchronized, the check-in waits only for 20 seconds.
		h.change(func() { h.asleep += time.Hour; h.synced = false })
		time.Sleep(wakeInterval + 22*time.Second)
		if n := len(p.times()); n != 3 {
			t.Errorf("%d checks after the limit", n)
		}
	})
}

func TestSleepBetweenTwoReadingsIsNoticedBeforeCheckIn(t *testing.T) { // R27
	for before := 1; before <= 2; before++ {
		p := &fake{answer: ok(3600)}
		onHost(t, p, func(h *host, _ *Loop) {
			readings := 0
			h.change(func() {
				h.onRead = func() {
					if readings++; readings == before {
						h.asleep, h.synced = 8*time.Hour, false
					}
				}
			})

			time.Sleep(wakeInterval + time.Second)
			if n := len(p.times()); n != 1 {
				t.Errorf("after a sleep before reading %d: %d checks, want 1", before, n)
			}
		})
	}
}

func TestLastCheckInDoesNotWaitForClock(t *testing.T) { // R11, R27
	p := &fake{answer: ok(3600)}
	onHost(t, p, func(h *host, l *Loop) {
		h.change(func() { h.asleep = time.Hour; h.synced = false })
		time.Sleep(wakeInterval + time.Second)
		before := time.Now()
		if err := l.SendFinalCheckIn(wire.ReasonPerson); err != nil || time.Since(before) > time.Second || len(p.times()) != 2 {
			t.Errorf("%v after %v", err, time.Since(before))
		}
	})
}

// Only an answer from the plane clears the clock problem. A failed connection does not.
func TestClockProblemLastsUntilPlaneAnswers(t *testing.T) { // R22, R27, R30
	off := &plane.ClockError{MinSkew: -time.Hour}
	p := &fake{answer: func(int, credential.Credential) (*wire.CheckAnswer, error) { return nil, off }}
	onHost(t, p, func(h *host, l *Loop) {
		if l.ClockProblem() == "" {
			t.Error("the clock problem is not reported")
		}

		p.set(func(int, credential.Credential) (*wire.CheckAnswer, error) { return nil, context.DeadlineExceeded })
		time.Sleep(2 * time.Minute)
		if l.ClockProblem() == "" {
			t.Error("a failed connection cleared the clock problem")
		}

		p.set(ok(60))
		h.change(func() { h.ahead = time.Hour })
		time.Sleep(wakeInterval + time.Second)
		if s := l.ClockProblem(); s != "" || !l.LastResult().OK {
			t.Errorf("ClockProblem: got %q, %+v; want no problem and an OK status", s, l.LastResult())
		}
	})
}

// Setting the clock back does not make the plane's last answer look recent (R5).
func TestClockStepDoesNotMakeConfirmationFresh(t *testing.T) {
	p := &fake{answer: ok(60)}
	onHost(t, p, func(h *host, l *Loop) {
		if !l.WasRecentlyAccepted() {
			t.Fatal("a confirmation from just now is not fresh")
		}
		p.set(refuse(plane.Refusal{Message: "out"}))
		h.change(func() { h.ahead = -87600 * time.Hour })
		time.Sleep(10 * time.Minute)
		if l.WasRecentlyAccepted() {
			t.Error("an old confirmation counts as fresh")
		}
	})
}

func TestClockStepDoesNotChangeAgeOfLastCheckIn(t *testing.T) {
	for _, step := range []time.Duration{87600 * time.Hour, -87600 * time.Hour} {
		onHost(t, &fake{answer: ok(60)}, func(h *host, l *Loop) {
			time.Sleep(5 * time.Second)
			h.change(func() { h.ahead = step })
			if age, ok := l.LastAcceptedAge(); l.LastResult().AgeS != 5 || age != 5*time.Second || !ok {
				t.Errorf("after a step of %v, the last check was %vs ago and the last answer %v", step, l.LastResult().AgeS, age)
			}
		})
	}
}

// The loop must limit its calls of OnClockOffsetChange, because each call makes agentd run the probes, which takes much more work
// than a check-in.
func TestFalsePlaneTimeRunsProbesAtMostOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := 0
		l := &Loop{OnClockOffsetChange: func() { n++ }, Clock: clock.New((&host{began: time.Now()}).source())}
		initSteady(l)

		for i := range 60 { // for ten minutes
			l.recordClockOffset(time.Now().Add(time.Duration(i%2+1)*time.Hour), time.Now(), 0)
			if i == 0 && n != 1 {
				t.Error("the first wrong time was not reported at once")
			}
			time.Sleep(10 * time.Second)
		}

		if n < 5 || n > 10 {
			t.Errorf("the probes ran %d times in ten minutes", n)
		}

		l.recordClockOffset(time.Now().Add(5*time.Hour), time.Now(), 0)
		for _, set := range []bool{false, true} {
			n, l.clockWasSet = 0, set
			l.recordClockOffset(time.Now(), time.Now(), 0)
			if set != (n == 1) {
				t.Errorf("own clock set: %v, the probes ran %d times at once", set, n)
			}
		}
	})
}

func TestPlaneTimeOutlastsSettingOfClock(t *testing.T) { // R37
	onHost(t, &fake{answer: ok(3600)}, func(h *host, l *Loop) {
		l.recordAcceptedAnswer(&wire.CheckAnswer{PlaneTime: time.Now().Add(time.Hour)}, l.Now(), 0)
		h.change(func() { h.ahead, h.asleep = 1000*time.Hour, time.Minute })
		if now, known := l.PlaneNow(); !known || time.Until(now) != time.Hour+time.Minute {
			t.Errorf("the plane's time is %v, known %t", now, known)
		}
	})
}
