// Package order has fleet run and fleet order. Package batch decides what they submit, retry and cancel,
// and this package reads the flags and prints.
package order

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/reach"
)

// Commands returns the commands of this package.
func Commands(via reach.Reach) []*command.Command {
	return []*command.Command{
		orderCommand(via),
		runCommand(via),
	}
}
