package planecmd

import (
	"fleet.example/fleet/core/command"
)

// showResult returns a value for fanout.Outcome.Show. It prints a machine's ID and name, and what happened to it.
func showResult(id, name, result string) func(*command.Call) error {
	return func(c *command.Call) error {
		_, err := c.Stdout.Printf("%s  %s  %s\n", id, name, result)
		return err
	}
}
