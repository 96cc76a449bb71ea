package relay

import "testing"

func TestChooseRoute(t *testing.T) {
	// The callers have a depot, and their machine has no link.
	typed := routeInputs{hasDepot: true, hasTerminal: true, interactive: true}
	piped := routeInputs{hasDepot: true, hasTerminal: true}
	cron := routeInputs{hasDepot: true}

	many := func(s *routeInputs) { s.inSelection = true }
	few := func(s *routeInputs) { s.isSmallSelection = true }
	scripted := func(s *routeInputs) { s.scripted = true }
	linked := func(s *routeInputs) { s.hasLink = true }
	noDepot := func(s *routeInputs) { s.hasDepot = false }
	orDepot := func(s *routeInputs) { s.relayIfUnlinked = true }
	notOrDepot := func(s *routeInputs) { s.relayFallbackDisabled = true }
	viaDepot := func(s *routeInputs) { s.forceRelay = true }
	with := func(s routeInputs, changes ...func(*routeInputs)) routeInputs {
		for _, change := range changes {
			change(&s)
		}
		return s
	}

	for _, tc := range []struct {
		name string
		in   routeInputs
		want route
	}{
		{"one machine at a terminal", typed, overRelay},
		{"one machine in a pipeline", piped, overRelay},
		{"one machine without a terminal", cron, overLink},
		{"selection at a terminal", with(typed, many), overRelay},
		{"selection in a pipeline", with(piped, many), overLink},
		{"selection without a terminal", with(cron, many), overLink},

		{"linked machine at a terminal", with(typed, linked), overLink},
		{"linked machine in a selection", with(typed, linked, many), overLink},
		{"no depot", with(typed, noDepot), overLink},

		{"token or --strict, one machine at a terminal", with(typed, scripted), overRelay},
		{"token, --strict or --no-input in a pipeline", with(piped, scripted), overLink},
		{"token or --strict, selection at a terminal", with(typed, scripted, many), overLink},
		{"token or --strict, sessions of a few machines", with(typed, scripted, many, few), overRelay},
		{"sessions of a few machines in a pipeline", with(piped, many, few), overLink},

		{"--or-depot in a job", with(cron, scripted, orDepot), overRelay},
		{"--or-depot in a job's selection", with(cron, scripted, many, orDepot), overRelay},
		{"--or-depot keeps the link", with(cron, linked, orDepot), overLink},
		{"--or-depot reports a missing depot", with(cron, noDepot, orDepot), overRelay},
		{"--or-depot=false at a terminal", with(typed, notOrDepot), overLink},

		{"--via-depot ignores the link", with(cron, linked, viaDepot), overRelay},
		{"--via-depot wins over --or-depot", with(cron, linked, viaDepot, orDepot), overRelay},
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
		{"pipeline", routeInputs{hasTerminal: true}, false},
		{"--or-depot", routeInputs{relayIfUnlinked: true}, false},
	} {
		if got := tc.in.isAttended(); got != tc.want {
			t.Errorf("%s: falls back to a relay: %v, want %v", tc.name, got, tc.want)
		}
	}
}

func TestRelayFlagFor(t *testing.T) {
	for code, want := range map[string]string{
		"no_destination": "--or-depot",
		"unreachable":    "--via-depot",
		"auth_failed":    "--via-depot",
		"host_key_type":  "", // a relay must not hide a wrong host key
		"agent_down":     "",
	} {
		if got := suggestedRelayFlag(code); got != want {
			t.Errorf("hint for %s suggests %q, want %q", code, got, want)
		}
	}
}

func TestRelayIsSuggestedIfServerHangsUp(t *testing.T) {
	if got := suggestedRelayFlag("hung_up"); got != "--via-depot" {
		t.Errorf("got %q, want --via-depot", got)
	}
}
