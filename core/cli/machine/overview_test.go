package machine

import (
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/advice"
)

func TestGreetingFitsOneScreenAndCutsNoWarning(t *testing.T) {
	items := slices.Repeat([]advice.Item{
		{Problem: "1 silent: box", Steps: []remedy.Step{{Command: "fleet ls"}, {Command: "fleet delete box", Destroys: "its labels"}}},
	}, 12)
	lines := adviceLines(items, true)
	text := strings.Join(lines, "\n")
	if len(lines) > screenLines || !strings.HasSuffix(text, "6 more  fleet overview") ||
		strings.Count(text, "fleet delete") != strings.Count(text, "its labels") {
		t.Errorf("adviceLines(items, true): got %q, want one screen with whole items and a count of 6 more", text)
	}

	if all := adviceLines(items, false); len(all) != 3*len(items) {
		t.Errorf("adviceLines(items, false): got %v, want three lines for each item", all)
	}
}

func TestStepOfAnotherPersonNamesThatPerson(t *testing.T) {
	lines := indentedItemLines(advice.Item{Problem: "1 behind: box", Steps: []remedy.Step{{Command: "fleet release sync", WhoToAsk: "dana"}}})
	if len(lines) != 2 || !strings.HasSuffix(lines[1], "dana: fleet release sync") {
		t.Errorf(`indentedItemLines: got %v, want 2 lines and lines[1] ending in "dana: fleet release sync"`, lines)
	}
}

func TestContentOverviewSaysWhyMachinesAcceptNoWork(t *testing.T) {
	line := allClearLines(wire.MachineCounts{All: 4, Accepting: 1, Silent: 2}, advice.Caller{})[0]
	if !strings.Contains(line, "allows: 2") || !strings.Contains(line, "starting: 1") {
		t.Errorf(`got line %q, want text containing "allows: 2" and "starting: 1"`, line)
	}
}
