// Package followups prints the list that ends a command's output: what is left for the user to do.
//
// The package must decide nothing.
package followups

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/team"
)

// Print prints a heading and the tasks, unless there are none. On a terminal it wraps their text, but a command stays on one line, so
// that it can be copied.
func Print(c *command.Call, heading string, tasks team.FollowUps) {
	if len(tasks) == 0 {
		return
	}

	c.Notef("\n%s", heading)
	for _, task := range tasks {
		task.Text = "- " + task.Text
		if command.IsTerminal(c.Stderr) && !c.WantsJSON() {
			printWrapped(c, task)
		} else {
			team.FollowUps{task}.Print(c)
		}
	}
}

func printWrapped(c *command.Call, task team.FollowUp) {
	isLong := len(c.Stderr.AddScopeFlags(task.Lines()[0])) > command.MaxLineWidth
	if task.Command != "" && isLong {
		task.Text += ":"
		task.Details = slices.Concat([]string{task.Command}, task.Details)
		task.Command = ""
	}

	lines := task.Lines()
	for line := range strings.SplitSeq(command.Wrap(c.Stderr.AddScopeFlags(lines[0]), "  "), "\n") {
		c.Stderr.Println(line)
	}
	for _, line := range lines[1:] {
		c.Notef("%s", line)
	}
}
