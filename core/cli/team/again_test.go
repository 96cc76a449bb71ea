package team

import (
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault/remedy"
)

func TestStepHasNoDescriptionAsItsCommand(t *testing.T) {
	for again, want := range map[string]string{"fleet team allow --yes": "fleet team allow --yes", command.SameCommandPhrase + ", with --yes": ""} {
		if step := withRerunCommand(remedy.Fix("to continue"), again); step.Command != want || step.Sentence() != "to continue: "+again {
			t.Errorf("%s: got %+v", again, step)
		}
	}
}
