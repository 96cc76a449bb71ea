package team

import (
	"cmp"
	"fmt"
	"slices"
)

// Urgency orders the tasks that an operation leaves for the user.
type Urgency int

// Values of Urgency, the most urgent first.
const (
	AccessRemains Urgency = iota // until the task is done, a removed key or its holder may get in
	Broken                       // until then, a user, job or machine cannot work
	Routine
)

// FollowUp is a task that an operation leaves for the user. Operations return these instead of printing them, so that the outermost
// command can print one list.
type FollowUp struct {
	Urgency Urgency
	Text    string
	Command string   // follows Text after a colon; can be empty
	Details []string // lines below it, which are never wrapped
}

// FollowUpf returns a task with a formatted text.
func FollowUpf(urgency Urgency, format string, args ...any) FollowUp {
	return FollowUp{Urgency: urgency, Text: fmt.Sprintf(format, args...)}
}

// WithCommand sets the command, which is already quoted for the shell.
func (f FollowUp) WithCommand(line string) FollowUp {
	f.Command = line
	return f
}

// WithDetails adds lines below the task.
func (f FollowUp) WithDetails(lines ...string) FollowUp {
	f.Details = slices.Concat(f.Details, lines)
	return f
}

// Lines returns the task and its indented details.
func (f FollowUp) Lines() []string {
	lines := []string{f.Text}
	if f.Command != "" {
		lines[0] += ": " + f.Command
	}
	for _, detail := range f.Details {
		lines = append(lines, "  "+detail)
	}
	return lines
}

// FollowUps is a list of tasks.
type FollowUps []FollowUp

// Add appends the tasks that the list does not have yet.
func (u *FollowUps) Add(tasks ...FollowUp) {
	for _, task := range tasks {
		if !slices.ContainsFunc(*u, func(f FollowUp) bool { return slices.Equal(f.Lines(), task.Lines()) }) {
			*u = append(*u, task)
		}
	}
}

// ByUrgency returns a sorted copy. Tasks of one urgency keep their order.
func (u FollowUps) ByUrgency() FollowUps {
	return slices.SortedStableFunc(slices.Values(u), func(a, b FollowUp) int { return cmp.Compare(a.Urgency, b.Urgency) })
}

// Lines returns the lines of all tasks.
func (u FollowUps) Lines() (lines []string) {
	for _, task := range u {
		lines = append(lines, task.Lines()...)
	}
	return lines
}

// Print prints the tasks as plain messages.
func (u FollowUps) Print(out Printer) {
	for _, line := range u.Lines() {
		out.Notef("%s", line)
	}
}
