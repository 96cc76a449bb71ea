package checkin

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// fake is an in-memory plane.
type fake struct {
	mu     sync.Mutex
	at     []time.Time
	bodies []wire.CheckBody
	gens   []int64
	closed int
	answer func(n int, c credential.Credential) (*wire.CheckAnswer, error)
	hang   time.Duration

	readmissions []wire.Readmission
}

func (f *fake) CheckIn(ctx context.Context, c credential.Credential, m wire.CheckInHeader, body []byte) (*wire.CheckAnswer, error) {
	f.mu.Lock()
	f.at = append(f.at, time.Now())
	var b wire.CheckBody
	json.Unmarshal(body, &b)
	f.bodies = append(f.bodies, b)
	f.gens = append(f.gens, c.Generation)
	n, answer, hang := len(f.at), f.answer, f.hang
	f.mu.Unlock()

	if hang > 0 {
		select {
		case <-time.After(hang):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}

	return answer(n, c)
}

func (f *fake) RegisterNextSecret(context.Context, credential.Credential, wire.RotateRequest) error {
	return errors.New("this plane does not support rotation")
}

func (f *fake) Close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed++
}

func (f *fake) times() []time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]time.Time(nil), f.at...)
}

func (f *fake) set(answer func(int, credential.Credential) (*wire.CheckAnswer, error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.answer = answer
}

func ok(interval float64) func(int, credential.Credential) (*wire.CheckAnswer, error) {
	return func(_ int, c credential.Credential) (*wire.CheckAnswer, error) {
		return &wire.CheckAnswer{MachineID: c.MachineID, CredentialGeneration: c.Generation, IntervalS: interval, MinGapS: 10, EchoMark: "m", PlaneTime: time.Now()}, nil
	}
}

func refuse(r plane.Refusal) func(int, credential.Credential) (*wire.CheckAnswer, error) {
	return func(_ int, c credential.Credential) (*wire.CheckAnswer, error) {
		x := r
		if x.RevokedMachineID == "self" {
			x.RevokedMachineID = c.MachineID
		}
		return nil, &x
	}
}

// withLoop runs f while a loop is running, in simulated time.
func withLoop(t *testing.T, answer func(int, credential.Credential) (*wire.CheckAnswer, error), f func(l *Loop, p *fake)) {
	t.Helper()
	dir := t.TempDir()
	s := credential.Open(credential.Dir(dir))
	if _, err := s.Install(&wire.Credential{Schema: wire.SchemaCredential, MachineID: wire.NewMachineID(), Generation: 7,
		Secret: secret.New("fm_").Reveal(), Plane: wire.PlaneEndpoint{URL: "https://p.example", RootsPEM: "system"}}, false); err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		p := &fake{answer: answer}
		l := &Loop{Credentials: s, BuildBody: func() wire.CheckBody { return wire.CheckBody{HostName: "box"} }, Log: hclog.NewNullLogger(),
			Dial:            func(credential.PlaneConfig, *wire.CredentialGate) (PlaneClient, error) { return p, nil },
			SignReadmission: func(string, *wire.Readmission) error { return nil }}
		initSteady(l)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { l.Run(ctx); close(done) }()
		synctest.Wait()
		f(l, p)
		cancel()
		<-done
	})
}

func intervals(at []time.Time) []time.Duration {
	var g []time.Duration
	for i := 1; i < len(at); i++ {
		g = append(g, at[i].Sub(at[i-1]))
	}
	return g
}

func TestPlaneSetsInterval(t *testing.T) { // R9
	withLoop(t, ok(60), func(l *Loop, p *fake) {
		if n := len(p.times()); n != 1 {
			t.Fatalf("%d checks at the start, want one at once", n)
		}

		time.Sleep(10 * time.Minute)
		for _, g := range intervals(p.times()) {
			if g < 57*time.Second || g > 63*time.Second {
				t.Errorf("%v between two checks, want about 60 s", g)
			}
		}

		p.set(ok(300))
		time.Sleep(7 * time.Minute)
		n := len(p.times())
		time.Sleep(20 * time.Minute)
		if more := len(p.times()) - n; more < 3 || more > 5 {
			t.Errorf("%d checks in 20 minutes at 300 s", more)
		}
	})
}

func TestCheckInsRespectFloor(t *testing.T) { // R9, R10
	withLoop(t, ok(1), func(l *Loop, p *fake) { // the plane's interval of 1 s is below the floor
		for range 1000 {
			time.Sleep(100 * time.Millisecond)
			l.CheckInSoon() // agentd does this whenever the readiness changes
		}
		for _, g := range intervals(p.times()) {
			if g < 10*time.Second {
				t.Errorf("%v between two checks, want at least 10 s", g)
			}
		}
	})

	lab := func(_ int, c credential.Credential) (*wire.CheckAnswer, error) {
		return &wire.CheckAnswer{MachineID: c.MachineID, IntervalS: 2, MinGapS: 1, TestIntervalFloorS: 1}, nil
	}

	withLoop(t, lab, func(l *Loop, p *fake) {
		time.Sleep(time.Minute)
		if n := len(p.times()); n < 25 || n > 35 {
			t.Errorf("%d checks in a minute at a lab's interval of 2 s", n)
		}
	})
}

func TestKickCausesImmediateCheckIn(t *testing.T) { // R10
	withLoop(t, ok(300), func(l *Loop, p *fake) {
		time.Sleep(30 * time.Second)
		l.CheckInSoon()
		synctest.Wait()
		if n := len(p.times()); n != 2 {
			t.Fatalf("%d checks, want the second at once", n)
		}
	})
}

func TestCheckInsSpreadAfterOutage(t *testing.T) { // R19, R22
	after := map[time.Duration]bool{}
	for range 20 {
		withLoop(t, ok(60), func(l *Loop, p *fake) {
			p.set(func(int, credential.Credential) (*wire.CheckAnswer, error) {
				return nil, errors.New("connection refused")
			})
			time.Sleep(30 * time.Minute)

			at := p.times()
			for i, g := range intervals(at)[1:] {
				if g < 10*time.Second || g > 61*time.Second {
					t.Errorf("check %d was made after %v, want 10 s to 61 s", i, g)
				}
			}

			p.set(ok(60))
			n := len(at)
			time.Sleep(5 * time.Minute)

			at = p.times()
			if len(at) < n+3 {
				t.Fatalf("%d checks in the five minutes after the outage", len(at)-n)
			}

			g := intervals(at[n:])[0]
			after[g] = true
			if g < 10*time.Second || g > 70*time.Second {
				t.Errorf("the first gap after the outage is %v", g)
			}
		})
	}

	if len(after) < 15 {
		t.Errorf("only %d different first gaps for 20 machines", len(after))
	}
}

func TestStopIsReportedAfterDelay(t *testing.T) { // R11
	withLoop(t, ok(30), func(l *Loop, p *fake) {
		for _, c := range []struct {
			delay, took time.Duration
			reported    bool
		}{{3 * time.Second, 3 * time.Second, true}, {finalCheckInTimeout, 0, false}} {
			began, first := time.Now(), len(p.times())+1
			p.set(func(n int, cred credential.Credential) (*wire.CheckAnswer, error) {
				if n == first {
					return nil, &plane.Refusal{Code: wire.CodeBusy, HTTPStatus: 429, RetryAfter: c.delay}
				}
				return ok(30)(n, cred)
			})
			if err := l.SendFinalCheckIn(wire.ReasonPerson); (err == nil) != c.reported || time.Since(began) != c.took {
				t.Errorf("a pause of %s: %v after %s", c.delay, err, time.Since(began))
			}
		}
	})
}

func TestRetryAfterIsRespectedAndSpread(t *testing.T) { // R19
	withLoop(t, refuse(plane.Refusal{Code: wire.CodeBusy, HTTPStatus: 503, RetryAfter: 2 * time.Minute}), func(l *Loop, p *fake) {
		time.Sleep(time.Hour)
		for _, g := range intervals(p.times()) {
			if g < 2*time.Minute || g > 2*time.Minute+31*time.Second {
				t.Errorf("%v between two checks, want 2m0s to 2m31s", g)
			}
		}
	})
}

func TestCheckInsEndAfterTwoRevokedAnswersAMinuteApart(t *testing.T) { // R22
	withLoop(t, refuse(plane.Refusal{Code: wire.CodeRevoked, HTTPStatus: 410, RevokedMachineID: "self"}), func(l *Loop, p *fake) {
		l.CheckInSoon()
		time.Sleep(30 * time.Second)
		l.CheckInSoon() // a second `revoked` answer within a minute has no effect
		time.Sleep(24 * time.Hour)
		at := p.times()
		at = at[:len(at)-1] // the last check-in only reports the stop (R11)
		if len(at) > 4 {
			t.Fatalf("%d checks of a deleted machine", len(at))
		}

		if d := at[len(at)-1].Sub(at[0]); d < time.Minute {
			t.Fatalf("the machine accepted its deletion after %v, want at least a minute", d)
		}
		if !l.Credentials.Status().Revoked {
			t.Fatal("the deletion was not recorded")
		}
		if _, ok := l.Credentials.CredentialToPresent(); !ok {
			t.Fatal("the credential was discarded")
		}
	})

	for name, r := range map[string]plane.Refusal{
		"another machine": {Code: wire.CodeRevoked, HTTPStatus: 410, RevokedMachineID: wire.NewMachineID()},
		"no machine":      {Code: wire.CodeRevoked, HTTPStatus: 410},
		"no code":         {HTTPStatus: 410, Message: "gone"},
	} {
		withLoop(t, refuse(r), func(l *Loop, p *fake) {
			time.Sleep(time.Hour)
			if l.Credentials.Status().Revoked || len(p.times()) < 50 {
				t.Errorf("%s: the checks ended", name)
			}
		})
	}

	withLoop(t, func(n int, c credential.Credential) (*wire.CheckAnswer, error) {
		if n%2 == 0 {
			return ok(60)(n, c)
		}
		return refuse(plane.Refusal{Code: wire.CodeRevoked, HTTPStatus: 410, RevokedMachineID: "self"})(n, c)
	}, func(l *Loop, p *fake) {
		time.Sleep(3 * time.Hour)
		if l.Credentials.Status().Revoked {
			t.Error("a success between two revoked answers was ignored")
		}
	})
}

func TestRefusalKeepsCredentialAndInterval(t *testing.T) { // R20, R22
	for _, code := range []string{wire.CodeUnauthorized, wire.CodeBehind} {
		withLoop(t, refuse(plane.Refusal{Code: code, HTTPStatus: 401}), func(l *Loop, p *fake) {
			time.Sleep(time.Hour)
			n := len(p.times())
			if n < 100 || n > 140 {
				t.Errorf("%s: %d tries in an hour at 30 s", code, n)
			}
			if _, ok := l.Credentials.CredentialToPresent(); !ok {
				t.Errorf("%s: the credential was discarded", code)
			}
		})
	}
}

func TestLastCheckInHasOwnDeadlineAndIgnoresFloor(t *testing.T) { // R10, R11
	withLoop(t, ok(60), func(l *Loop, p *fake) {
		p.mu.Lock()
		p.hang = time.Hour
		p.mu.Unlock()

		began := time.Now()
		if err := l.SendFinalCheckIn(wire.ReasonSignal); err == nil {
			t.Error("a last check that hangs succeeded")
		}

		if d := time.Since(began); d > 6*time.Second {
			t.Errorf("the last check took %v", d)
		}

		p.mu.Lock()
		defer p.mu.Unlock()

		last := p.bodies[len(p.bodies)-1].Lifecycle
		if last.State != wire.ReportedStopping || last.StopReason == nil || *last.StopReason != wire.ReasonSignal {
			t.Errorf("got last %+v, want last.State = wire.ReportedStopping, last.StopReason set and *last.StopReason = wire.ReasonSignal", last)
		}
	})
}

func TestClockStepCausesCheckIn(t *testing.T) {
	dir := t.TempDir()
	s := credential.Open(credential.Dir(dir))
	if _, err := s.Install(&wire.Credential{Schema: wire.SchemaCredential, MachineID: wire.NewMachineID(), Generation: 7,
		Secret: secret.New("fm_").Reveal(), Plane: wire.PlaneEndpoint{URL: "https://p.example", RootsPEM: "system"}}, false); err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var jumped time.Duration
		p := &fake{answer: ok(3600)}
		l := &Loop{Credentials: s, BuildBody: func() wire.CheckBody { return wire.CheckBody{} }, Log: hclog.NewNullLogger(),
			Now:  func() time.Time { mu.Lock(); defer mu.Unlock(); return time.Now().Add(jumped) },
			Dial: func(credential.PlaneConfig, *wire.CredentialGate) (PlaneClient, error) { return p, nil }}
		initSteady(l)

		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { l.Run(ctx); close(done) }()
		time.Sleep(time.Minute)

		mu.Lock()
		jumped = 20 * time.Minute // the machine slept
		mu.Unlock()

		time.Sleep(2 * wakeInterval)
		if n := len(p.times()); n != 2 || p.closed == 0 {
			t.Errorf("%d checks, connection dropped %d times", n, p.closed)
		}

		mu.Lock()
		jumped = -48 * time.Hour // the clock was set back
		mu.Unlock()

		time.Sleep(2 * wakeInterval)
		if n := len(p.times()); n != 3 {
			t.Errorf("%d checks after the clock was set back", n)
		}

		cancel()
		<-done
	})
}

func TestClockStepDuringCheckInDelaysNoCheckIn(t *testing.T) {
	for name, by := range map[string]time.Duration{
		"an hour back": -time.Hour,
		"years back":   -5 * 365 * 24 * time.Hour,
		"years ahead":  5 * 365 * 24 * time.Hour,
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := credential.Open(credential.Dir(dir))
			if _, err := s.Install(&wire.Credential{Schema: wire.SchemaCredential, MachineID: wire.NewMachineID(), Generation: 7,
				Secret: secret.New("fm_").Reveal(), Plane: wire.PlaneEndpoint{URL: "https://p.example", RootsPEM: "system"}}, false); err != nil {
				t.Fatal(err)
			}

			synctest.Test(t, func(t *testing.T) {
				var jumped atomic.Int64
				p := &fake{hang: 20 * time.Second}
				p.answer = func(n int, c credential.Credential) (*wire.CheckAnswer, error) {
					jumped.Store(int64(by)) // the clock is set while the first check-in waits for its answer
					return ok(60)(n, c)
				}

				l := &Loop{Credentials: s, BuildBody: func() wire.CheckBody { return wire.CheckBody{} }, Log: hclog.NewNullLogger(),
					Now:  func() time.Time { return time.Now().Add(time.Duration(jumped.Load())) },
					Dial: func(credential.PlaneConfig, *wire.CredentialGate) (PlaneClient, error) { return p, nil }}
				initSteady(l)
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan struct{})
				go func() { l.Run(ctx); close(done) }()
				time.Sleep(10 * time.Minute)
				if n := len(p.times()); n < 9 || n > 12 {
					t.Errorf("%d checks in ten minutes at one a minute", n)
				}

				cancel()
				<-done
			})
		})
	}
}

func TestCheckInBodySizeIsLimited(t *testing.T) {
	withLoop(t, ok(60), func(l *Loop, p *fake) {
		var many []wire.Blocker
		for range 1000 {
			many = append(many, wire.Blocker{Code: "x", Detail: string(make([]byte, 5000)), Remedy: string(make([]byte, 5000))})
		}
		l.BuildBody = func() wire.CheckBody { return wire.CheckBody{Readiness: &wire.CheckReadiness{Blockers: many}} }
		if b := l.encodeBody(checkInAuth{}, wire.Lifecycle{State: wire.ReportedRunning}); len(b) > wire.MaxCheckInBodyBytes {
			t.Errorf("%d bytes", len(b))
		}
	})
}

func TestLongBlockerTextIsCutBetweenWords(t *testing.T) { // R18
	text := strings.Repeat("word ", wire.MaxBlockerText/5-1) + "192.0.2.9:22 and more"
	if got := truncateAtWord(text); len(got) > wire.MaxBlockerText || !strings.HasSuffix(got, "word …") {
		t.Errorf(`clip(text): got %q, want len(got) at most wire.MaxBlockerText and text ending in "word …"`, got)
	}
	if got := truncateAtWord(strings.Repeat("x", 2*wire.MaxBlockerText)); got != "…" {
		t.Errorf(`clip: got %q, want "…"`, got)
	}
}
