package api

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func TestSessionCanChangeEveryMachineButNotForever(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	q := changeRateLimiter{now: func() time.Time { return now }}
	const machines = 50_000
	dana := store.Principal{Person: "dana", LoginKeyFingerprint: "SHA256:d"}
	thief, person := changeQuotaBuckets(secret.New("fs_").Digest(), dana), changeQuotaBuckets(secret.New("fs_").Digest(), dana)
	for i := range quotaPerMachine * machines {
		if wait := q.charge(1, machines, thief); wait != 0 {
			t.Fatalf("change %d must wait for %s", i, wait)
		}
	}

	if wait := q.charge(1, machines, thief); wait != time.Second {
		t.Errorf("the next change must wait for %s", wait)
	}
	if wait := q.charge(1, machines, person); wait != 0 {
		t.Errorf("another session must wait for %s", wait)
	}

	now = now.Add(time.Second)
	if wait := q.charge(1, machines, thief); wait != 0 {
		t.Errorf("one second later, %s are left", wait)
	}

	if q.dropFullBuckets(); len(q.refilledAtByBucket) != 3 {
		t.Errorf("%d accounts are remembered, want those of the thief's session, the key and the person", len(q.refilledAtByBucket))
	}
}

// Each new machine raises the general rate limits by more than its admission costs. Admissions must be limited
// nevertheless.
func TestAdmissionsDoNotPayForThemselves(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	q := changeRateLimiter{now: func() time.Time { return now }}
	thief := admissionQuotaBuckets(secret.New("fs_").Digest(), store.Principal{Person: "dana", LoginKeyFingerprint: "SHA256:d"})

	machines := 0
	for ; q.charge(1, machines, thief) == 0; machines++ {
		if machines > minQuota {
			t.Fatal("one session can admit machines without end")
		}
	}

	if machines != minQuota {
		t.Errorf("one session can admit %d machines at once, want %d", machines, minQuota)
	}
	if wait := q.charge(1, machines, thief[:3]); wait != 0 {
		t.Errorf("other changes must wait for %s", wait)
	}
}

func TestSessionCanDeleteAllMachinesAtOnce(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	q := changeRateLimiter{now: func() time.Time { return now }}
	from := changeQuotaBuckets(secret.New("fs_").Digest(), store.Principal{Person: "dana", LoginKeyFingerprint: "SHA256:d"})
	for machines := 50_000; machines > 0; machines-- {
		if wait := q.charge(1, machines, from); wait != 0 {
			t.Fatalf("with %d machines left, the next deletion must wait for %s", machines, wait)
		}
	}
}

// A change with long labels costs more, because the audit log contains the labels.
func TestLongChangesCountMore(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	used := func(body string) time.Duration {
		w.api.changeQuota.refilledAtByBucket = nil
		w.do("POST", wire.PathMachines+"/"+w.mine+"/labels", w.creds["member"], body)
		return w.api.changeQuota.refilledAtByBucket["person member"].Sub(w.clock.Now())
	}
	if short, long := used(`{"set":{"a":"b"}}`), used(`{"set":{"a":"b"}}`+strings.Repeat(" ", 10<<10)); short != time.Second || long != 11*time.Second {
		t.Errorf("a short change costs %s and a long one %s", short, long)
	}
}

func TestNewSessionsDoNotBringUnlimitedChanges(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	used, other := newSoftKey(t), newSoftKey(t)
	w.giveKey("member", used)
	w.giveKey("member", other)

	logIn := func(k ssh.Signer) (session string, code int) {
		var a wire.LoginAnswer
		rec := w.do("POST", wire.PathLogin, "", w.loginRequest(k))
		must(t, json.Unmarshal(rec.Body.Bytes(), &a))
		return a.SessionToken, rec.Code
	}

	rename := func(session string) int {
		return w.do("POST", wire.PathMachines+"/"+w.mine+"/rename", session, `{"name":"box"}`).Code
	}

	session, code := logIn(used)
	if code != http.StatusOK || rename(session) != http.StatusOK {
		t.Fatal("cannot log in and rename a machine:", code)
	}

	spend(t, &w.api.changeQuota, ssh.FingerprintSHA256(used.PublicKey()), "member")
	if code := rename(session); code != http.StatusTooManyRequests {
		t.Errorf("a change gets %d", code)
	}

	if _, code := logIn(used); code != http.StatusTooManyRequests {
		t.Errorf("another login gets %d", code)
	}
	if session, code := logIn(other); code != http.StatusOK || rename(session) != http.StatusOK {
		t.Errorf("the person cannot use another key: %d", code)
	}

	// Using up the second key's credit also exhausts the person's overall credit. Adding a new key does not restore
	// it.
	spend(t, &w.api.changeQuota, ssh.FingerprintSHA256(other.PublicKey()), "member")
	added := newSoftKey(t)
	w.giveKey("member", added)
	if _, code := logIn(added); code != http.StatusTooManyRequests {
		t.Errorf("a login with a new key gets %d", code)
	}

	if rec := w.do("POST", wire.PathLogout, session, ""); rec.Code != http.StatusOK {
		t.Errorf("a logout gets %d", rec.Code)
	}
}

// spend uses up the credit of a key. It makes each change in a new session.
func spend(t *testing.T, q *changeRateLimiter, key, person string) {
	t.Helper()
	for n := 0; ; n++ {
		wait := q.charge(1, 1, changeQuotaBuckets(secret.New("").Digest(), store.Principal{LoginKeyFingerprint: key, Person: person}))
		switch {
		case wait > 0 && n > 9*minQuota:
			return
		case wait > 0:
			t.Fatalf("change %d must wait for %s", n, wait)
		}
	}
}

func TestSessionWithoutCreditCanOnlyRead(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	w.api.changeQuota.refilledAtByBucket = map[string]time.Time{changeQuotaBuckets(secret.FromString(w.creds["member"]).Digest(), store.Principal{})[0].name: w.clock.Now().Add(24 * time.Hour)}
	old := w.creds["member"]
	path := wire.PathMachines + "/" + w.mine
	rename := func(who string) int {
		return w.do("POST", path+"/rename", w.creds[who], `{"name":"box"}`).Code
	}
	if code := rename("member"); code != http.StatusTooManyRequests {
		t.Errorf("a change gets %d", code)
	}

	w.loginAs("member")
	if code := rename("member"); code != http.StatusOK {
		t.Errorf("a change in a new session gets %d", code)
	}

	if rec := w.do("GET", path, old, ""); rec.Code != http.StatusOK {
		t.Errorf("reading gets %d", rec.Code)
	}
}
