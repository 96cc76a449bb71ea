package api

import (
	"fmt"
	"net/http"
	"strconv"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// rotator is a machine that rotates its credential as fast as the plane allows.
type rotator struct {
	*world
	id         string
	secret     secret.Text
	generation int64
	seq        int
}

// rotate stages the next secret and uses it. It returns the first status that is not
// 200.
func (r *rotator) rotate() (status int, after string) {
	next := secret.New("fm_")
	rec := r.do("POST", wire.PathRotate, r.id+"."+r.secret.Reveal(), fmt.Sprintf(`{"generation":%d,"digest":%q}`, r.generation+1, next.Digest().Hex()))
	if rec.Code == http.StatusOK {
		r.seq++
		rec = r.checkIn(r.id, next, fmt.Sprintf("instance=a; seq=%d", r.seq), `{}`)
	}
	if rec.Code == http.StatusOK {
		r.secret, r.generation = next, r.generation+1
	}
	return rec.Code, rec.Header().Get("Retry-After")
}

// A machine that rotates its credential in a loop for an hour must not fill the audit log. The machine must still
// count as present, and the rate limit must not affect other callers.
func TestMachineCannotRotateFasterThanOncePerInterval(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	r := &rotator{world: w, id: w.id, secret: w.key, generation: 1}
	first, err := w.store.AuditHead(t.Context())
	must(t, err)

	limited := 0
	for range 3600 {
		for range 2 {
			if status, after := r.rotate(); status == http.StatusTooManyRequests {
				limited++
				if s, err := strconv.Atoi(after); err != nil || s < 1 || s > 30 {
					t.Fatalf("Retry-After: %q", after)
				}
			} else if status != http.StatusOK {
				t.Fatalf("status %d", status)
			}
		}
		w.clock.Advance(time.Second)
	}

	last, err := w.store.AuditHead(t.Context())
	must(t, err)
	if n := last.Seq - first.Seq; limited == 0 || n > 300 {
		t.Errorf("%d audit entries in an hour, %d requests were refused", n, limited)
	}

	if row, err := w.store.Machine(t.Context(), w.id); err != nil || w.clock.Now().Sub(row.LastCheckIn) > time.Minute {
		t.Errorf("the last check was at %s, now it is %s: %v", row.LastCheckIn, w.clock.Now(), err)
	}
	if rec := w.do("POST", wire.PathCheckIn, w.mine+".x", "", wire.HeaderCheckIn, "instance=a; seq=1"); rec.Code != http.StatusUnauthorized {
		t.Errorf("a stranger gets %d", rec.Code)
	}
}

// Only requests with an accepted credential count toward a machine's rate limit. Otherwise, anybody who knows the
// machine's ID could lock it out.
func TestUnauthenticatedCallersCannotUseUpMachineCredit(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	wrong := w.id + "." + secret.New("fm_").Reveal()
	for i := range 200 {
		w.do("POST", wire.PathCheckIn, wrong, `{}`, wire.HeaderCheckIn, fmt.Sprintf("instance=x%d; seq=1", i))
		w.do("POST", wire.PathRotate, wrong, `{"generation":2,"digest":"`+secret.New("").Digest().Hex()+`"}`)
		w.do("GET", wire.PathMaterial+"/gate/1", wrong, "")
	}

	r := &rotator{world: w, id: w.id, secret: w.key, generation: 1}
	for range 3 {
		if status, _ := r.rotate(); status != http.StatusOK {
			t.Fatalf("status %d", status)
		}
	}
}

// A check-in with the same body as the previous one changes no row, so it does not count toward the machine's rate
// limit.
func TestPlainCheckInsAreNotLimited(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	for i := range 500 {
		if rec := w.checkIn(w.id, w.key, fmt.Sprintf("instance=a; seq=%d", i+1), `{}`); rec.Code != http.StatusOK {
			t.Fatalf("check %d: %d %s", i, rec.Code, rec.Body)
		}
	}
}

func TestRetryAfterIsNeverTooEarly(t *testing.T) {
	for _, err := range []error{&rateLimitError{wait: 1500 * time.Millisecond}, &store.RateLimitError{Wait: 1500 * time.Millisecond}} {
		if s := retryAfterSeconds(err); s != 2 {
			t.Errorf("a client that must wait for 1.5 seconds is told %d", s)
		}
	}
}
