package api

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

func FuzzCheckIn(f *testing.F) {
	f.Add("instance=a; seq=1; mark=b; clock=2026-01-02T03:04:05Z", `{"name":"box","lifecycle":{"state":"running"},"readiness":{"blockers":[{"code":"x"}]}}`)
	f.Add("instance=a; seq=18446744073709551615", `{"readiness":null,"echo":{"logs":"2026-01-02T03:04:05Z"}}`)
	f.Add(";;=", "[")

	f.Fuzz(func(t *testing.T, mark, body string) {
		w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second}) // a shared plane would soon limit the machine's rate
		if strings.ContainsAny(mark, "\r\n\x00") {
			return
		}

		if rec := w.checkIn(w.id, w.key, "instance=a; seq=1; mark=b; clock=2026-01-02T03:04:05Z", `{"name":"box"}`); rec.Code != http.StatusOK {
			t.Fatalf("first check-in: %d %s", rec.Code, rec.Body)
		}

		rec := w.checkIn(w.id, w.key, mark, body)
		switch rec.Code {
		case http.StatusOK, http.StatusBadRequest, http.StatusRequestEntityTooLarge:
		default:
			t.Fatalf("%d %s", rec.Code, rec.Body)
		}

		if r := w.row(w.id); r.Owner != "owner" || r.Credential.Generation != 1 {
			t.Fatalf(`row(w.id): got %+v, want Owner = "owner" and Credential.Generation = 1`, r)
		}
		if rec := w.do("GET", wire.PathMachines+"/"+w.id, w.creds["owner"], ""); rec.Code != http.StatusOK {
			t.Fatalf("GET request: got status %v, body %v; want status 200", rec.Code, rec.Body)
		}
	})
}

func FuzzPersonBodies(f *testing.F) {
	f.Add(`{"name":"x"}`)
	f.Add(`{"set":{"a":"b"},"remove":["c"]}`)
	f.Add(`{"name":"t","scopes":["read"],"expires_s":1e308}`)
	f.Add(`{"nonce":"x","url":"https://plane.example","public_key":"ssh-ed25519 AAAA","signature":"-----BEGIN SSH SIGNATURE-----"}`)
	w := newWorld(f, machine.Policy{ConfiguredInterval: 30 * time.Second})

	f.Fuzz(func(t *testing.T, body string) {
		w.t = t
		for _, rt := range Routes {
			// A logout would end the session that the other requests need.
			if rt.Method != http.MethodPost || rt.Caller == Machine || rt.Path == wire.PathLogout {
				continue
			}
			path := strings.ReplaceAll(rt.Path, "{id}", w.id)
			if rec := w.do("POST", path, w.creds["owner"], body); rec.Code >= 500 {
				t.Errorf("POST request: got path %s, status %d, body %s; want status below 500", path, rec.Code, rec.Body)
			}
		}
	})
}

func FuzzSelector(f *testing.F) {
	f.Add("env=prod,zone!=a,x==y")
	f.Add("=,!=,a=")
	f.Fuzz(func(t *testing.T, s string) {
		sel, err := wire.ParseSelector(s)
		if err != nil {
			return
		}

		labels := map[string]string{}
		for _, c := range sel {
			if !c.Negated {
				labels[c.Key] = c.Value
			}
		}

		contradictory := false
		for _, c := range sel {
			v, ok := labels[c.Key]
			contradictory = contradictory || (ok && v == c.Value) == c.Negated
		}

		if sel.Match(labels) == contradictory {
			t.Errorf("%q does not select %v", s, labels)
		}
	})
}
