package relay

import "testing"

func TestChooseRoute(t *testing.T) {
	for _, tc := range []struct {
		name string
		in   routeInputs
		want route
	}{
		{"one machine at a terminal", routeInputs{canRelay: true, interactive: true}, overRelay},
		{"one machine in a script", routeInputs{canRelay: true}, overRelay},
		{"selection in a script", routeInputs{canRelay: true, inSelection: true}, overRelay},
		{"linked machine", routeInputs{canRelay: true, hasLink: true}, overLink},
		{"no depot", routeInputs{interactive: true}, overLink},
		{"--or-depot keeps the link", routeInputs{relayIfUnlinked: true, hasLink: true}, overLink},
		{"--or-depot reports a missing depot", routeInputs{relayIfUnlinked: true}, overRelay},
		{"--or-depot=false", routeInputs{canRelay: true, relayFallbackDisabled: true}, overLink},
		{"--via-depot ignores the link", routeInputs{forceRelay: true, hasLink: true}, overRelay},
	} {
		if got := chooseRoute(tc.in); got != tc.want {
			t.Errorf("%s: route is %s, want %s", tc.name, got, tc.want)
		}
	}
}

func TestRejectedLoginFallsBackOnlyWhenAttended(t *testing.T) {
	for _, tc := range []struct {
		name string
		in   routeInputs
		want bool
	}{
		{"one machine at a terminal", routeInputs{interactive: true}, true},
		{"sessions of a few machines", routeInputs{interactive: true, inSelection: true, isSmallSelection: true}, true},
		{"other selections", routeInputs{interactive: true, inSelection: true}, false},
		{"script", routeInputs{canRelay: true}, false},
		{"--or-depot", routeInputs{relayIfUnlinked: true}, false},
	} {
		if got := tc.in.isAttended(); got != tc.want {
			t.Errorf("%s: falls back to a relay: %v, want %v", tc.name, got, tc.want)
		}
	}
}

func TestRelayIsSuggestedOnlyWhereItHelps(t *testing.T) {
	for code, want := range map[string]bool{
		"unreachable":    true,
		"auth_failed":    true,
		"hung_up":        true,
		"no_destination": false, // the user has turned relaying off
		"host_key_type":  false, // a relay must not hide a wrong host key
		"agent_down":     false,
	} {
		if got := relayAvoids(code); got != want {
			t.Errorf("hint for %s suggests a relay: %v, want %v", code, got, want)
		}
	}
}
