package advice

import (
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
)

func TestRevivedCredentialHasRemedyInEveryState(t *testing.T) { // R20
	for _, c := range []struct {
		presence  string
		suspected bool
		want      []string
	}{
		{wire.Present, false, []string{"rotate"}},
		{wire.Present, true, []string{"show", "rotate"}},
		{wire.Absent, false, []string{"delete"}},
		{wire.Absent, true, []string{"show", "rotate", "delete"}},
	} {
		m := exampleMachine{Presence: c.presence, CloneSuspected: c.suspected, nameOrIDArg: "db", idArg: "m_db"}
		var got []string
		for _, step := range new(Facts).revivedCredentialSteps(m) {
			if words := strings.Fields(step.Command); len(words) > 1 {
				got = append(got, words[1])
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s, suspected clone %v: got the commands %v, want %v", c.presence, c.suspected, got, c.want)
		}
	}
}

func TestStuckMachineNamesOrderThatMissedItsWindow(t *testing.T) {
	waiting := func(id string, reasons ...string) wire.OrderRecord {
		return wire.OrderRecord{ID: id, State: wire.OrderWaiting, WaitsFor: reasons}
	}
	patch := waiting("patch", wire.OrderOutsideWindow, wire.OrderWindowMissed)

	backup := waiting("backup", wire.OrderOutsideWindow)
	for name, latestFirst := range map[string][]wire.OrderRecord{
		"alone":        {patch},
		"older backup": {patch, backup},
		"newer backup": {backup, patch},
		"none missed":  {backup, waiting("patch", wire.OrderOutsideWindow)},
	} {
		f := Facts{OpenOrdersByMachine: map[string][]wire.OrderRecord{"": latestFirst}}
		steps := f.stuckOrderSteps(exampleMachine{nameOrIDArg: "web"})
		if got := steps[len(steps)-1].Command; got != "fleet order cancel web/patch" {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestMachineApprovedOnPageGetsItsRemainingSteps(t *testing.T) { // R7
	m := exampleMachine{Labels: map[string]string{"role": "till"}, nameOrIDArg: "kiosk"}
	const save = "fleet team save --all"
	onPage := []string{"fleet host audience kiosk ADDRESS", "fleet team sync kiosk", "fleet label kiosk role=till"}
	for _, c := range []struct {
		hasKey bool
		owner  string // empty for the caller
		want   []string
	}{
		{false, "", append(slices.Clone(onPage), save)},
		{false, "mo", append([]string{save}, onPage...)},
		{true, "", []string{save}},
	} {
		f := Facts{Team: &Team{HasKeyOfMachineNotInTeam: c.hasKey}}
		var got []string
		for _, step := range f.addToTeamSteps(m, remedy.Step{Command: save, WhoToAsk: c.owner}) {
			if step.Command != "" {
				got = append(got, step.Command)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
