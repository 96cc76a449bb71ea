package planecmd

import (
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
)

// showResult returns a value for fanout.Outcome.Show. It prints a machine's name, and what happened to it.
func showResult(id, name, result string) func(*command.Call) error {
	return func(c *command.Call) error {
		_, err := c.Stdout.Printf("%s  %s\n", view.MachineName(name, id), result)
		return err
	}
}
