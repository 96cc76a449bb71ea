// Package remedy describes what a user can do about a problem, as a list of steps.
//
// Errors and the overview carry the same steps, and Step.Lines renders them for every command. No code reads a step's
// sentence to learn what the step does. A step that loses anything says what it loses.
package remedy

import (
	"strings"

	"fleet.example/fleet/core/text/printable"
)

// Effect says what a step does about its problem.
type Effect string

// Values of Effect, from harmless to destructive.
const (
	Looks   Effect = "look" // the step only shows more
	Fixes   Effect = "mend"
	Accepts Effect = "accept" // the step ends the alarm, and fixes nothing
	Removes Effect = "remove" // the step gives up a machine, a key or some work
)

// Step is one thing that a person can do.
type Step struct {
	Effect Effect `json:"effect"` // what the step does, from only looking to removing something
	// Text is the condition or the purpose of the command. Without a command, it says what to do.
	Text    string `json:"text,omitempty"`
	Command string `json:"command,omitempty"` // a line for the shell
	// WhoToAsk is empty if the caller can do the step on this computer.
	WhoToAsk string `json:"who,omitempty"`
	Destroys string `json:"destroys,omitempty"` // what is lost by the step, in words
	// NeedsAdmin marks a step for an administrator of the team. Code that knows the caller replaces it with WhoToAsk.
	NeedsAdmin bool `json:"-"`
	// CommandHasPlaceholder means that the person must replace a word of the command, such as DIR.
	CommandHasPlaceholder bool `json:"-"`
}

// Inspect returns a step that only shows more. Its command is "fleet ARGS", quoted for the shell. Without arguments, the
// step has no command.
func Inspect(text string, args ...string) Step { return newStep(Looks, text, args) }

// Fix is like Inspect, for a step that fixes the problem.
func Fix(text string, args ...string) Step { return newStep(Fixes, text, args) }

// Accept is like Inspect, for a step that only ends the alarm.
func Accept(text string, args ...string) Step { return newStep(Accepts, text, args) }

// Remove is like Inspect, for a step that gives something up. Call Destroying on the result.
func Remove(text string, args ...string) Step { return newStep(Removes, text, args) }

func newStep(effect Effect, text string, args []string) Step {
	s := Step{Effect: effect, Text: text}
	if len(args) > 0 {
		return s.ThenRun(args...)
	}
	return s
}

// ThenRun adds the command "fleet ARGS". It runs after the step's earlier command, if that succeeds.
func (s Step) ThenRun(args ...string) Step {
	if s.Command != "" {
		s.Command += " && "
	}
	s.Command += printable.ShellCommand(append([]string{"fleet"}, args...)...)
	return s
}

// WithCommandLine sets a command that is already quoted for the shell.
func (s Step) WithCommandLine(line string) Step {
	s.Command = line
	return s
}

// PerformedBy sets WhoToAsk.
func (s Step) PerformedBy(who string) Step {
	s.WhoToAsk = who
	return s
}

// AsAdmin sets NeedsAdmin.
func (s Step) AsAdmin() Step {
	s.NeedsAdmin = true
	return s
}

// WithPlaceholder sets CommandHasPlaceholder.
func (s Step) WithPlaceholder() Step {
	s.CommandHasPlaceholder = true
	return s
}

// Destroying sets Destroys. For a step that only ends an alarm, "what" is a whole sentence about the alarms that are lost.
func (s Step) Destroying(what string) Step {
	s.Destroys = what
	return s
}

// Sentence returns the step as one line that ends with the command. It leaves out what the step destroys.
func (s Step) Sentence() string {
	actor := ""
	switch {
	case s.WhoToAsk != "":
		actor = "ask " + s.WhoToAsk
	case s.NeedsAdmin:
		actor = "as an administrator, run"
	}
	if s.Command == "" {
		return joinNonEmpty(actor, ": ", s.Text)
	}
	return joinNonEmpty(joinNonEmpty(s.Text, ", ", actor), ": ", s.Command)
}

// joinNonEmpty leaves out the separator if one side is empty.
func joinNonEmpty(left, separator, right string) string {
	if left == "" || right == "" {
		return left + right
	}
	return left + separator + right
}

// Lines renders the step for a person. It does not escape control characters.
func (s Step) Lines() []string {
	if s.Destroys == "" {
		return []string{s.Sentence()}
	}
	if s.Effect == Accepts {
		return []string{s.Sentence(), "  " + s.Destroys}
	}
	return []string{s.Sentence(), "  this destroys " + s.Destroys}
}

// Hint renders steps as the text of a hint.
func Hint(steps ...Step) string {
	var lines []string
	for _, s := range steps {
		lines = append(lines, s.Lines()...)
	}
	return strings.Join(lines, "\n")
}

// FromText returns a step without a command for each line of a hint that is only text.
func FromText(hint string) (steps []Step) {
	for line := range strings.Lines(hint) {
		steps = append(steps, Fix(strings.TrimSpace(line)))
	}
	return steps
}
