package cmdflags

import "fleet.example/fleet/core/command"

// RelayOptions holds the flags of a command that can use a relayed connection.
type RelayOptions struct {
	ViaDepot        bool
	FallBackToDepot bool
	FallBackGiven   bool // so that --or-depot=false can turn off automatic relays
	SignKeyFile     string
}

// Flags returns the flags that RelayOptionsOf reads.
func (o *RelayOptions) Flags() command.Flags {
	return command.Flags{
		command.Bool(&o.FallBackToDepot, "or-depot", "relay to machines that have no link, without asking; =false turns relaying off").
			Env("FLEET_OR_DEPOT").TrackSet(&o.FallBackGiven),
		command.Bool(&o.ViaDepot, "via-depot", "connect through the depot instead of using the machine's link").Env("FLEET_VIA_DEPOT"),
		command.String(&o.SignKeyFile, "sign-key", "", "request a relayed connection with the SSH key in `FILE` instead of your login key"),
	}
}

// RelayOptionsOf returns the values of the flags. They are zero for a command that cannot use a relayed connection.
func RelayOptionsOf(c *command.Call) RelayOptions {
	var o RelayOptions
	c.Bind(o.Flags())
	return o
}
