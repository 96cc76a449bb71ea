package team

import (
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault/remedy"
)

// withRerunCommand gives a step the result of command.Call.RerunCommand. A description goes into the step's text, because scripts
// run the step's command.
func withRerunCommand(step remedy.Step, again string) remedy.Step {
	if strings.HasPrefix(again, command.SameCommandPhrase) {
		step.Text += ": " + again
		return step
	}
	return step.WithCommandLine(again)
}
