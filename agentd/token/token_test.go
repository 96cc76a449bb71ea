package token

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/secret"
)

func TestTokenExpires(t *testing.T) { // R31
	const week = 7 * 24 * time.Hour
	for asked, want := range map[time.Duration]time.Duration{0: 12 * time.Hour, time.Minute: time.Minute, week: week, 2 * week: week} {
		synctest.Test(t, func(t *testing.T) {
			var s Set
			minted, until := s.Mint(asked, Grant{})
			if got := time.Until(until); got != want {
				t.Errorf("Mint(%v): got lifetime %v, want %v", asked, got, want)
			}

			time.Sleep(want - time.Nanosecond)
			if _, valid := s.Check(minted); !valid {
				t.Errorf("Mint(%v): the token expired early", asked)
			}

			time.Sleep(time.Nanosecond)
			if _, valid := s.Check(minted); valid {
				t.Errorf("Mint(%v): the token is still valid after %v", asked, want)
			}
		})
	}
}

func TestTokenKeepsItsGrantUntilRevoked(t *testing.T) { // R31, R33
	var s, restarted Set
	expect := func(what string, text secret.Text, scope string, want bool) {
		t.Helper()
		if g, valid := s.Check(text); valid != want || g.Workspace != scope {
			t.Errorf("%s: got scope %q, valid %t; want %q, %t", what, g.Workspace, valid, scope, want)
		}
	}

	full, _ := s.Mint(0, Grant{})
	site, _ := s.Mint(0, Grant{Workspace: "site"})
	foreign, _ := restarted.Mint(0, Grant{})
	expect("workspace token", site, "site", true)
	expect("token of another run", foreign, "", false)
	expect("empty token", secret.FromString(""), "", false)
	s.RevokeForWorkspace("site")
	expect("revoked workspace token", site, "", false)
	expect("full token", full, "", true)
	s.RevokeAll()
	expect("revoked full token", full, "", false)
}
