package view

import "fleet.example/fleet/core/command"

// ShowResult returns a value for fanout.Outcome.Show. It prints a machine's name, and what happened to it.
func ShowResult(id, name, result string) func(*command.Call) error {
	return func(c *command.Call) error {
		_, err := c.Stdout.Printf("%s  %s\n", MachineName(name, id), result)
		return err
	}
}
