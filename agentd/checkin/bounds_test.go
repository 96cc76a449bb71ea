package checkin

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// paced returns the answer function for a fake plane. Its answers carry the given interval, minimum interval between
// check-ins, and test floor (the lower minimum interval for test labs), all in seconds.
func paced(interval, minInterval, testFloor float64) func(int, credential.Credential) (*wire.CheckAnswer, error) {
	return func(_ int, c credential.Credential) (*wire.CheckAnswer, error) {
		return &wire.CheckAnswer{
			MachineID:            c.MachineID,
			CredentialGeneration: c.Generation,
			IntervalS:            interval,
			MinGapS:              minInterval,
			TestIntervalFloorS:   testFloor,
			EchoMark:             "m",
			PlaneTime:            time.Now(),
		}, nil
	}
}

const month = 30 * 24 * 3600

func TestPlaneCannotSilenceMachine(t *testing.T) { // R9
	for name, answer := range map[string]func(int, credential.Credential) (*wire.CheckAnswer, error){
		"interval_s":  paced(month, 10, 0),
		"min_gap_s":   paced(30, month, 0),
		"both":        paced(month, month, 0),
		"Retry-After": refuse(plane.Refusal{Code: wire.CodeBusy, HTTPStatus: 503, RetryAfter: 15 * time.Minute}), // the maximum that package plane allows
	} {
		withLoop(t, answer, func(l *Loop, p *fake) {
			time.Sleep(2 * time.Hour)
			p.set(ok(30)) // the plane is honest again
			n := len(p.times())
			time.Sleep(80 * time.Minute)
			if more := len(p.times()) - n; more < 2 {
				t.Errorf("%s: %d checks in the 80 minutes after the plane became honest", name, more)
			}
		})
	}

	withLoop(t, paced(30, month, 0), func(l *Loop, p *fake) {
		time.Sleep(time.Minute)
		l.CheckInSoon()
		time.Sleep(15 * time.Minute)
		if n := len(p.times()); n < 2 {
			t.Errorf("%d checks in 15 minutes although the readiness changed", n)
		}
	})
}

func TestPlaneCannotMakeMachineSpin(t *testing.T) { // R9
	// Only a plane in a test lab sends a test floor, which allows faster check-ins. The first answers have none, so the
	// machine knows that it is not in a lab, and ignores the test floor in later answers.
	withLoop(t, ok(30), func(l *Loop, p *fake) {
		time.Sleep(time.Minute)
		p.set(paced(0.001, 0.001, 0.001))
		n := len(p.times())
		time.Sleep(10 * time.Minute)
		if more := len(p.times()) - n; more > 61 {
			t.Errorf("%d checks in ten minutes", more)
		}
	})

	// Even in a test lab, check-ins are at least 100 ms apart.
	withLoop(t, paced(0.001, 0.001, 0.001), func(l *Loop, p *fake) {
		time.Sleep(time.Minute)
		if n := len(p.times()); n < 300 || n > 601 {
			t.Errorf("%d checks in a minute in a lab", n)
		}
	})
}

// A compromised plane falsely reports every machine as deleted.
func TestMachineReturnsAfterFalseDeletion(t *testing.T) { // R22
	gone := refuse(plane.Refusal{Code: wire.CodeRevoked, HTTPStatus: 410, RevokedMachineID: "self"})
	withLoop(t, gone, func(l *Loop, p *fake) {
		time.Sleep(72 * time.Hour)
		if n := len(p.times()); !l.Credentials.Status().Revoked || n > 12 {
			t.Fatalf("%d checks of a deleted machine in three days", n)
		}

		p.set(ok(30))
		time.Sleep(25 * time.Hour)
		n := len(p.times())
		if st := l.Credentials.Status(); st.Revoked || st.State != wire.CredentialOK {
			t.Errorf("the machine did not return: %+v", st)
		}

		l.Credentials.Reload()
		if l.Credentials.Status().Revoked {
			t.Error("the deletion is still recorded on the disk")
		}

		time.Sleep(time.Hour)
		if more := len(p.times()) - n; more < 100 {
			t.Errorf("%d checks in an hour", more)
		}
	})

	withLoop(t, gone, func(l *Loop, p *fake) {
		time.Sleep(31 * 24 * time.Hour)
		n := len(p.times())
		time.Sleep(3 * 24 * time.Hour)
		if more := len(p.times()) - n; more > 0 || n > 100 {
			t.Errorf("a deleted machine made %d checks in a month, and %d in the three days after", n, more)
		}
	})

	// While the plane does not answer, a deleted machine makes only a few check-ins a day.
	withLoop(t, gone, func(l *Loop, p *fake) {
		time.Sleep(time.Hour)
		p.set(refuse(plane.Refusal{Message: "out"}))
		n := len(p.times())
		time.Sleep(72 * time.Hour)
		if more := len(p.times()) - n; more < 3 || more > 150 {
			t.Errorf("%d checks in three days", more)
		}
	})
}

func TestSecondCheckInConfirmsDeletionAfterSlowAnswer(t *testing.T) { // R22
	gone := refuse(plane.Refusal{Code: wire.CodeRevoked, HTTPStatus: 410, RevokedMachineID: "self"})
	checkIns := func(firstTakes time.Duration) (n int) {
		withLoop(t, func(i int, c credential.Credential) (*wire.CheckAnswer, error) {
			if i == 1 {
				time.Sleep(firstTakes)
			}
			return gone(i, c)
		}, func(_ *Loop, p *fake) {
			time.Sleep(time.Hour)
			n = len(p.times())
		})
		return n
	}

	if quick, slow := checkIns(0), checkIns(20*time.Second); slow != quick {
		t.Errorf("%d checks after a slow answer, but %d after a quick one", slow, quick)
	}
}

func TestPlaneDecidesOnlyPortOfMTLSListener(t *testing.T) { // R27
	own, former := &credential.PlaneConfig{URL: "https://new.example"}, &credential.PlaneConfig{URL: "https://Old.example:8443"}
	for named, want := range map[string]string{
		"https://new.example:9443":   "https://new.example:9443",
		"https://old.example:9443":   "https://old.example:9443", // allowed, because a person has also confirmed the old URL
		"https://evil.example:9443":  "https://new.example:9443",
		"https://evil.example":       "https://new.example",
		"https://[2001:db8::1]:1":    "https://new.example:1",
		"https://\x00":               "https://new.example",
		"https://new.example:999999": "https://new.example",
	} {
		if got := trustedListenerURL(named, own, former); got != want {
			t.Errorf("%q becomes %q, want %q", named, got, want)
		}
	}

	withMTLS(t, func(r *row, l *Loop, _ func() *Loop) {
		r.withLock(func() { r.url = "https://evil.example:9443" })
		r.ask(wire.KindMTLS)
		time.Sleep(24 * time.Hour)

		r.withLock(func() {
			if !r.mtls || r.refused+r.missed > 0 || len(r.dialed) == 0 {
				t.Errorf("the machine does not use mutual TLS: %d refused, %d missed", r.refused, r.missed)
			}
			if slices.ContainsFunc(r.dialed, func(url string) bool { return url != "https://p.example:9443" }) {
				t.Errorf("the machine presented its certificate at %v", r.dialed)
			}
		})

		if at := l.LastResult().URL; at != "https://p.example:9443" {
			t.Errorf("the status says that checks go to %s", at)
		}
	})
}

// The plane reports a time that is wrong by a century. At that time, no certificate would be valid.
func TestMachineReturnsAfterFalsePlaneTime(t *testing.T) { // R27
	for _, lie := range []time.Duration{100 * 365 * 24 * time.Hour, -100 * 365 * 24 * time.Hour} {
		withMTLS(t, func(r *row, l *Loop, _ func() *Loop) {
			r.ask(wire.KindMTLS)
			time.Sleep(2 * time.Minute)
			r.withLock(func() { r.lie = lie })
			time.Sleep(time.Hour)
			r.withLock(func() { r.lie, r.checkIns = 0, 0 })
			time.Sleep(5 * time.Minute)
			r.withLock(func() {
				if !r.mtls || r.checkIns < 5 {
					t.Errorf("%v: %d checks in the five minutes after the plane was honest again", lie, r.checkIns)
				}
			})
		})
	}
}

func TestGateTokenIsNotSentToUnprovenURL(t *testing.T) { // R26
	withLoop(t, ok(30), func(l *Loop, p *fake) {
		var dialed []string
		l.Dial = func(p credential.PlaneConfig, gate *wire.CredentialGate) (PlaneClient, error) {
			if dialed = append(dialed, p.URL); gate != nil {
				t.Errorf("%s gets the gate token", p.URL)
			}
			return &fake{}, nil
		}
		l.testNewPlane(context.Background(), credential.PlaneConfig{URL: "https://next.example"}, &wire.Material{})
		if !slices.Equal(dialed, []string{"https://next.example"}) {
			t.Errorf("the machine connected to %v, want only https://next.example", dialed)
		}
	})
}

// If a machine trusts the system's root certificates, it sends its bearer token to the plane's previous URL for only
// a month. The old domain may get a new owner, who would receive the token.
func TestPreviousPlaneGetsTokenOnlyForAMonth(t *testing.T) { // R26
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := credential.Open(credential.Dir(dir))
		if _, err := s.Install(&wire.Credential{Schema: wire.SchemaCredential, MachineID: wire.NewMachineID(), Generation: 1,
			Secret: secret.New("fm_").Reveal(), Plane: wire.PlaneEndpoint{URL: "https://new.example", RootsPEM: "system"}}, false); err != nil {
			t.Fatal(err)
		}

		asks := func(replaced time.Time) (asked bool) {
			b, err := json.Marshal(map[string]any{"url": "https://old.example", "roots_pem": "system", "replaced_at": replaced})
			if err == nil {
				err = os.WriteFile(filepath.Join(dir, "plane.previous"), b, 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}

			s.Reload()
			l := &Loop{Credentials: s, Dial: func(p credential.PlaneConfig, _ *wire.CredentialGate) (PlaneClient, error) {
				asked = p.URL == "https://old.example"
				return &fake{}, nil
			}}

			l.applyPreviousPlaneStatement(t.Context())
			return asked
		}

		for age, want := range map[time.Duration]bool{0: true, 29 * 24 * time.Hour: true, 31 * 24 * time.Hour: false, -24 * time.Hour: false} {
			if got := asks(time.Now().Add(-age)); got != want {
				t.Errorf("%v after the change: asked %v, want %v", age, got, want)
			}
		}

		if asks(time.Time{}) {
			t.Error("the previous plane was asked although the time of the change is unknown")
		}
	})
}
