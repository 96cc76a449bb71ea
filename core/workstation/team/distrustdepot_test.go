package team

import (
	"testing"

	"fleet.example/fleet/core/depot"
)

func TestDepotAfterDistrust(t *testing.T) { // R46
	at := func(url string) depot.Location { return depot.Location{URL: url} }
	for name, test := range map[string]struct{ current, joined, own, want string }{
		"unchanged since the invitation":  {"team", "team", "", "team"},
		"beside a personal depot":         {"team", "team", "personal", "team"},
		"changed since the invitation":    {"thief", "team", "", "team"},
		"removed since the invitation":    {"", "team", "", "team"},
		"changed and confirmed":           {"new", "team", "new", "new"},
		"changed after the founder chose": {"thief", "", "team", "team"},
		"removed after the founder chose": {"", "", "team", "team"},
		"no other depot is known":         {"thief", "", "", ""},
	} {
		if got := (depotFacts{at(test.current), at(test.joined), at(test.own)}).trustedDepot(); got.URL != test.want {
			t.Errorf("%s: got %q", name, got.URL)
		}
	}
}
