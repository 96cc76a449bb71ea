package api

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/replica"
)

// replica returns another API on the same store. Replicas share the key in dir.
func (w *world) replica(dir, name string) *world {
	sharedState, err := replica.OpenSharedState(w.t.Context(), w.store, dir)
	must(w.t, err)
	config := w.api.Config
	config.Replica = &replica.Instance{
		Shared: sharedState, Log: config.Log,
		ReloadCachedState: func(context.Context) error { return nil },
		BuildReport:       func() admin.Replica { return admin.Replica{Name: name} },
	}

	must(w.t, config.Replica.Join(w.t.Context()))
	other := *w
	other.api = New(config)
	other.h = other.api.Handler()
	return &other
}

func TestSignatureWorksOnceAcrossReplicas(t *testing.T) { // R37
	synctest.Test(t, func(t *testing.T) {
		w, dir := newWorld(t, machine.Policy{}), t.TempDir()
		a, b := w.replica(dir, "a"), w.replica(dir, "b")
		key := w.newUser("dana", wire.RoleOwner)
		request := a.loginRequest(key)
		rec := b.do("POST", wire.PathLogin, "", request)
		w.expect("first login", rec, http.StatusOK)
		var session wire.LoginAnswer
		must(t, json.Unmarshal(rec.Body.Bytes(), &session))
		w.clock.Advance(time.Minute)
		must(t, w.store.SweepShared(t.Context(), w.clock.Now()))
		w.expect("login on the other replica", a.do("POST", wire.PathLogin, "", request), http.StatusUnauthorized)

		const body = `{"name":"new","role":"member"}`
		signature := a.sign(key, "POST", wire.PathPersons, body)
		w.expect("first change", b.do("POST", wire.PathPersons, session.SessionToken, body, wire.HeaderSignature, signature), http.StatusOK)
		w.expect("change on the other replica", a.do("POST", wire.PathPersons, session.SessionToken, body, wire.HeaderSignature, signature), http.StatusForbidden)
	})
}

func TestOutdatedReplicaServesNobody(t *testing.T) { // R22, R23
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, machine.Policy{}).replica(t.TempDir(), "a")
		w.expect("up to date", w.do("GET", wire.PathWhoami, w.creds["owner"], ""), http.StatusOK)
		time.Sleep(10 * time.Second)
		w.expect("outdated", w.do("GET", wire.PathWhoami, w.creds["owner"], ""), http.StatusServiceUnavailable)
	})
}

func TestReplicaRefusesToStartBesideUnsupportedOne(t *testing.T) {
	const old, previous = "0.1.0-3752-g3654ed15f", "0.1.0-3948-gd2afd6b51"
	for _, test := range []struct {
		name     string
		peer     admin.Replica
		age      time.Duration
		wantCode string
	}{
		{"an old replica", admin.Replica{Name: "a", Version: old, Level: wire.LevelStated, State: admin.ReplicaServing}, 0, tooold.CodePlane},
		{"the previous release", admin.Replica{Name: "a", Version: previous, Level: wire.LevelContent, State: admin.ReplicaServing}, 0, ""},
		{"a stated level", admin.Replica{Name: "a", Version: old, Level: wire.CurrentLevel, State: admin.ReplicaServing}, 0, ""},
		{"a stopped replica", admin.Replica{Name: "a", Version: old, State: admin.ReplicaStopped}, 0, ""},
		{"a crashed replica", admin.Replica{Name: "a", Version: old, State: admin.ReplicaServing}, time.Minute, ""},
		{"its own former process", admin.Replica{Name: "new", Version: old, State: admin.ReplicaServing}, 0, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			shared, err := replica.OpenSharedState(t.Context(), newWorld(t, machine.Policy{}).store, t.TempDir())
			must(t, err)
			_, err = replica.Update(t.Context(), shared, "replica/"+test.peer.Name, func(r *admin.Replica) bool {
				*r = test.peer
				r.ReportedAt = wire.Time{Time: time.Now().Add(-test.age)}
				return true
			})
			must(t, err)

			err = (&replica.Instance{Shared: shared}).RequireSupportedPeers(t.Context(), "new")
			if fault.CodeOf(err) != test.wantCode {
				t.Errorf("got %v, want the code %q", err, test.wantCode)
			}
		})
	}
}
