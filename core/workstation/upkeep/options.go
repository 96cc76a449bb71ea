package upkeep

import (
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/keyring"
)

// Help is the paragraph about --or-order in the help of a command.
const Help = `With --or-order, fleet first uses SSH where it works. It then leaves one batch of orders for the
other machines, and follows it as fleet run does. Each of the two parts has its own canaries. If
the first part fails, fleet submits nothing.`

// Options holds --or-order and the flags that depend on it.
type Options struct {
	On      bool
	canary  int
	window  batch.Window
	SignKey string
	// Find, if set, looks up the machines of a command without --or-order.
	Find fanout.Find
}

// Flags returns --or-order and the flags that depend on it.
func (o *Options) Flags() command.Flags {
	return command.Flags{command.Bool(&o.On, "or-order", "leave an order for machines that SSH does not reach")}.With(o.dependentFlags()...)
}

func (o *Options) dependentFlags() command.Flags {
	return command.Flags{
		command.Int(&o.canary, "canary", 0, "with --or-order, start no other machine until `N` have succeeded"),
		o.window.ExpiresFlag(),
		keyring.Flag(&o.SignKey),
	}
}

// Check rejects conflicting flags.
func (o *Options) Check(c *command.Call) error {
	if flag := c.FirstGiven(o.dependentFlags()); flag != "" && !o.On {
		return fault.Usagef("--%s needs --or-order", strings.TrimLeft(flag, "-"))
	}
	if o.canary < 0 {
		return fault.Usagef("--canary must be at least 0")
	}
	return nil
}
