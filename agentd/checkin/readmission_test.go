package checkin

import (
	"context"
	"testing"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
)

// fakeAhead is how far the clock of a fake plane is ahead in its responses to RequestReadmission.
const fakeAhead = 72 * time.Hour

func (f *fake) RequestReadmission(_ context.Context, _ credential.Credential, req wire.Readmission) (time.Time, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.readmissions = append(f.readmissions, req)
	return time.Now().Add(fakeAhead), nil
}

// takeReadmissions returns the requests since the last call.
func (f *fake) takeReadmissions() []wire.Readmission {
	f.mu.Lock()
	defer f.mu.Unlock()
	taken := f.readmissions
	f.readmissions = nil
	return taken
}

func TestOnlyUnauthorizedMachineAsksForReadmission(t *testing.T) { // R57
	for _, code := range []string{wire.CodeBehind, wire.CodeRevoked, wire.CodeBusy} {
		withLoop(t, refuse(plane.Refusal{Code: code, RevokedMachineID: "self"}), func(_ *Loop, p *fake) {
			time.Sleep(time.Hour)
			if got := p.takeReadmissions(); len(got) > 0 {
				t.Errorf("after %s, got %d requests, want none", code, len(got))
			}
		})
	}

	withLoop(t, refuse(plane.Refusal{Code: wire.CodeRevoked, RevokedMachineID: "self"}), func(_ *Loop, p *fake) {
		time.Sleep(10 * time.Minute)
		p.set(refuse(plane.Refusal{Code: wire.CodeUnauthorized}))
		time.Sleep(50 * time.Hour)
		if got := p.takeReadmissions(); len(got) > 0 {
			t.Errorf("got %d requests from a deleted machine, want none", len(got))
		}
	})

	withLoop(t, refuse(plane.Refusal{Code: wire.CodeUnauthorized}), func(_ *Loop, p *fake) {
		if got := p.takeReadmissions(); len(got) > 0 {
			t.Errorf("got %d requests after one refusal, want none", len(got))
		}

		time.Sleep(time.Minute)
		if got := p.takeReadmissions(); len(got) == 0 || got[0].CredentialGeneration != 7 {
			t.Errorf("got %+v after a minute, want a request for generation 7", got)
		}

		time.Sleep(time.Hour)
		p.takeReadmissions()
		time.Sleep(time.Hour)
		got := p.takeReadmissions()
		if len(got) < 5 || len(got) > 6 {
			t.Fatalf("got %d requests in the second hour, want one every ten minutes", len(got))
		}
		if left := got[len(got)-1].ExpiresAt.Sub(time.Now().Add(fakeAhead)); left <= time.Hour || left > wire.ReadmissionLifetime {
			t.Errorf("by the plane's clock, the last request expires in %v, want nearly %v", left, wire.ReadmissionLifetime)
		}

		p.set(ok(30))
		time.Sleep(time.Minute)
		p.takeReadmissions()
		time.Sleep(time.Hour)
		if got := p.takeReadmissions(); len(got) > 0 {
			t.Errorf("got %d requests after the admission, want none", len(got))
		}
	})
}
