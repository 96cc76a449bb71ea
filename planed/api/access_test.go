package api

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/login"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// limitedSession gives a person one limited key with these further JSON members, and logs in with it.
func limitedSession(t *testing.T, w *world, person, limits string) (string, error) {
	body := `{"role":"limited","keys":[{"public_key":"` + aKey + `",` + limits + `}]}`
	if rec := w.do("POST", "/v1/persons/"+person+"/access", w.creds["owner"], body); rec.Code != http.StatusOK {
		t.Fatalf("POST request: got status %v, body %v; want status 200", rec.Code, rec.Body)
	}
	key, err := login.ParseKey(aKey)
	must(t, err)
	session, now := secret.New("fs_"), w.clock.Now()
	_, err = w.store.Login(t.Context(), store.Login{Fingerprint: key.Fingerprint, NewSessionDigest: session.Digest(), At: now, ExpiresAt: now.Add(time.Hour)})
	return session.Reveal(), err
}

func TestLimitedPersonOnlyReadsStatesAndOrders(t *testing.T) { // R8
	reads := regexp.MustCompile(
		`^GET /v1/(whoami|names|labels|overview|releases|machines(/{id})?|(orders|batches).*)$|(resolve|events|events/deleted|support|batch-lookup|logout|links)$`)
	orders := regexp.MustCompile(`^POST /v1/(orders|batches)`)
	parameter := regexp.MustCompile(`{\w+}`)

	w := newWorld(t, machine.Policy{})
	for _, view := range []bool{false, true} {
		session, err := limitedSession(t, w, "stu", fmt.Sprint(`"view":`, view))
		must(t, err)
		for _, rt := range Routes {
			route := rt.Method + " " + rt.Path
			if rt.Caller.handlerAuthenticates() || route == "POST /v1/logout" {
				continue
			}
			rec := w.do(rt.Method, parameter.ReplaceAllString(rt.Path, "stu"), session, "")
			if may := reads.MatchString(route) ||
				!view && orders.MatchString(route) && rt.Path != wire.PathOrderDismissals; may == (rec.Code == http.StatusForbidden) {
				t.Errorf("view %t: %s: %d %s", view, route, rec.Code, rec.Body)
			}
		}
	}
}

func TestLimitEndsEarlierSessions(t *testing.T) { // R8
	w := newWorld(t, machine.Policy{})
	until := func(d time.Duration) string {
		return fmt.Sprintf(`"until":%q`, w.clock.Now().Add(d).Format(time.RFC3339))
	}
	status := func(session string) int { return w.do("GET", "/v1/machines", session, "").Code }

	session, err := limitedSession(t, w, "member", until(time.Minute))
	if err != nil || status(session) != http.StatusOK || status(w.creds["member"]) != http.StatusUnauthorized {
		t.Errorf("the limited session gets %d, and the earlier one %d: %v", status(session), status(w.creds["member"]), err)
	}

	if _, err := limitedSession(t, w, "member", until(0)); !errors.Is(err, store.ErrLoginRefused) || status(session) != http.StatusUnauthorized {
		t.Errorf("after the key's end, its session gets %d, and a login %v", status(session), err)
	}
}
