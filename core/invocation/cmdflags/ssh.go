package cmdflags

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// SSHFlags returns the ssh flags that every command with a HOST argument accepts. Paths stay as they were typed. Call
// Absolute before the values are stored in a link, which must work from any directory.
func SSHFlags(into *sshconfig.Flags) command.Flags {
	return command.Flags{
		command.String(&into.ConfigFile, "F", "", "ssh configuration `FILE`"),
		command.Strings(&into.IdentityFiles, "i", "identity `FILE`; may be given more than once"),
		command.String(&into.ProxyJump, "J", "", "jump `HOST`"),
		PortFlag(&into.Port),
		command.Strings(&into.Options, "o", "ssh configuration `OPTION`; may be given more than once"),
		command.String(&into.Transport, "transport", "", "connect with the transport plugin `NAME` (see fleet plugin ls)"),
		command.Strings(&into.TransportOptions, "transport-option", "`KEY=VALUE` for the transport; may be given more than once"),
	}.InHelpSection("SSH")
}

// PortFlag returns the flag -p, which is one of SSHFlags.
func PortFlag(into *int) command.Flag { return command.Int(into, "p", 0, "`PORT`") }
