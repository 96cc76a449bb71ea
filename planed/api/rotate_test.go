package api

import (
	"encoding/json"
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// The test follows a credential rotation through the API and the metrics.
func TestMachineRotatesCredentialOnRequest(t *testing.T) { // R16, R20
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	w.checkIn(w.id, w.key, "instance=a; seq=1", `{}`)
	tok := secret.New("ft_") // valid for longer than this test needs

	must(t, w.store.CreateToken(t.Context(), store.Token{
		Name:      "rotator",
		Owner:     "owner",
		Scopes:    []string{wire.ScopeRotate},
		CreatedAt: w.clock.Now(),
		ExpiresAt: w.clock.Now().Add(24 * time.Hour),
	},
		tok.Digest(), machine.Requester{AuditActor: "person:owner"}))

	ask := func(body string) wire.Machine {
		t.Helper()
		rec := w.do("POST", wire.PathMachines+"/"+w.id+"/requests", tok.Reveal(), body)
		var m wire.Machine
		if err := json.Unmarshal(rec.Body.Bytes(), &m); err != nil || rec.Code != 200 {
			t.Fatalf("json.Unmarshal: got status %v, body %v; want status 200 and no error", rec.Code, rec.Body)
		}
		return m
	}

	metrics := func(lines ...string) {
		t.Helper()
		rec := httptest.NewRecorder()
		w.api.MetricsAndPprofHandler().ServeHTTP(rec, httptest.NewRequest("GET", "/metrics", nil))
		out, _ := io.ReadAll(rec.Body)
		for _, l := range lines {
			if !strings.Contains(string(out), "\n"+l+"\n") {
				t.Errorf("metrics do not say %s", l)
			}
		}
	}

	w.clock.Advance(time.Hour)
	if m := ask(`{"kind":"rotate","older_than_s":3601}`); m.Requests.Rotate != nil {
		t.Fatal("a recent credential was asked to rotate")
	}

	m := ask(`{"kind":"rotate","older_than_s":3600}`)
	if m.Requests.Rotate == nil || !m.Requests.Rotate.Equal(w.clock.Now()) {
		t.Fatalf("ask: got %+v, want a rotation requested now", m.Requests)
	}

	value := w.clock.Now().Format(time.RFC3339Nano)
	w.clock.Advance(time.Second)
	if again := ask(`{"kind":"rotate"}`); !again.Requests.Rotate.Equal(m.Requests.Rotate.Time) {
		t.Fatal("a second request does not join the first")
	}

	if rec := w.checkIn(w.id, w.key, "instance=a; seq=2", `{}`); !strings.Contains(rec.Body.String(), `"rotate":"`+value+`"`) {
		t.Fatalf("checkIn: got %v, want the rotation request in the response", rec.Body)
	}

	next := secret.New("fm_")
	stage := func() {
		t.Helper()
		body := `{"generation":2,"digest":"` + next.Digest().Hex() + `"}`
		if rec := w.do("POST", wire.PathRotate, w.id+"."+w.key.Reveal(), body); rec.Code != 200 {
			t.Fatalf("POST PathRotate: got status %v, body %v; want status 200", rec.Code, rec.Body)
		}
	}

	stage()
	stage() // the machine repeats the request if the answer was lost
	if r := w.row(w.id); !r.CredentialStagedAt.Equal(w.clock.Now()) {
		t.Fatalf("staging time: got %v, want the current time", r.CredentialStagedAt)
	}

	metrics(`fleet_rotations_total{step="staged"} 1`, `fleet_rotations_total{step="confirmed"} 0`,
		`fleet_rotations_pending{state="requested"} 1`, `fleet_rotations_pending{state="staged"} 1`, `fleet_rotations_pending{state="stuck"} 0`)
	w.clock.Advance(time.Hour)
	w.checkIn(w.id, w.key, "instance=a; seq=3", `{}`)
	metrics(`fleet_rotations_pending{state="stuck"} 1`)

	// The check-in that first uses the new secret also echoes the request to rotate.
	rec := w.checkIn(w.id, next, "instance=a; seq=4", `{"echo":{"rotate":"`+value+`"}}`)
	if rec.Code != 200 || strings.Contains(rec.Body.String(), `"requests"`) || !strings.Contains(rec.Body.String(), `"generation":2`) {
		t.Fatalf(`check: got status %v, body %v; want status 200, body without '"requests"' and body containing '"generation":2'`, rec.Code, rec.Body)
	}
	metrics(`fleet_rotations_total{step="staged"} 1`, `fleet_rotations_total{step="confirmed"} 1`,
		`fleet_rotations_pending{state="requested"} 0`, `fleet_rotations_pending{state="staged"} 0`, `fleet_rotations_pending{state="stuck"} 0`)
	if rec := w.checkIn(w.id, w.key, "instance=b; seq=1", `{}`); rec.Code != 409 {
		t.Fatal("a superseded secret:", rec.Code, rec.Body)
	}
	show := w.do("GET", wire.PathMachines+"/"+w.id, w.creds["owner"], "")
	if err := json.Unmarshal(show.Body.Bytes(), &m); err != nil || m.Credential.BehindAt == nil ||
		m.Credential.NextStagedAt != nil || !m.Credential.IssuedAt.Equal(w.clock.Now()) {
		t.Fatalf("machine: got %v, want a credential issued now, marked as behind, with nothing staged", show.Body)
	}
}
