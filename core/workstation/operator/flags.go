package operator

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// Globals holds the values of the flags that every fleet command accepts.
type Globals struct {
	Plane      string
	PlaneGiven bool // the command line or the environment names the plane
	CAPin      string
	CAPinTyped bool // --ca-pin is on the command line
	TokenFile  string
	Team       string
	TeamPin    string
	TeamAdmin  string
	Updates    string
	NoMux      bool
	Verbose    bool

	tokenGiven bool // the command line or the environment names the token
}

// CommonFlags returns the flags that every fleet command accepts. GlobalsOf returns their values.
func CommonFlags() command.Flags { return new(Globals).flags() }

// GlobalsOf returns the values of CommonFlags in a call.
func GlobalsOf(c *command.Call) Globals {
	var g Globals
	c.Bind(g.flags())
	if c.Getenv != nil && c.Getenv(InviteVariable) != "" {
		g.NoMux = true // the shared connections are the person's
		if !g.tokenGiven {
			g.TokenFile = "" // so is a token in config.toml
		}
	}
	return g
}

func (g *Globals) flags() command.Flags {
	return command.Flags{
		command.String(&g.Plane, planeFlag, "", "`URL` of the plane (default: the plane of the last login)").Env("FLEET_PLANE").SetOutsideConfig(&g.PlaneGiven),
		command.String(&g.CAPin, "ca-pin", "", "`sha256:HEX` of the plane's root key, as printed by planed init; use the word system if the plane has a public certificate").Env("FLEET_CA_PIN").SetOnCommandLine(&g.CAPinTyped),
		command.String(&g.TokenFile, "token-file", "", "private `FILE` with an automation token, to use instead of a login session").Env("FLEET_TOKEN_FILE").SetOutsideConfig(&g.tokenGiven),
		command.String(&g.Team, "team", "", "read the team's directory `DIR` (default: that of fleet team use)").Env("FLEET_TEAM"),
		command.String(&g.TeamPin, "team-pin", "", "confirm a team by the `sha256:HEX` of a recent list, as printed by fleet team status").Env("FLEET_TEAM_PIN"),
		command.String(&g.TeamAdmin, "team-admin", "", "confirm a new team by the `FINGERPRINT` of an administrator's key instead").Env("FLEET_TEAM_ADMIN"),
		command.NoInputFlag().Env("FLEET_NO_INPUT"),
		command.Bool(&g.NoMux, "no-mux", "share no SSH connection with other commands").Env("FLEET_NO_MUX"),
		command.Choice(&g.Updates, "updates", UpdatesOnConnect, "`WHEN` to update machines automatically: on-connect, notice or never",
			UpdatesOnConnect, UpdatesNotice, UpdatesNever).Env("FLEET_UPDATES"),
		command.Bool(&g.Verbose, "verbose", "print more details on standard error").Alias("v").Env("FLEET_VERBOSE"),
	}
}

const planeFlag = "plane"

// Values of --updates. They apply when a person connects to a machine whose agent is older than
// the newest artifact on the person's computer (R4).
const (
	UpdatesOnConnect = "on-connect" // update the machine, unless a session runs there
	UpdatesNotice    = "notice"     // only report that a newer version exists
	UpdatesNever     = "never"
)

// SSHFlags returns the ssh flags that every command with a HOST argument accepts. Paths stay as they were typed. Call
// Absolute before the values are stored in a link, which must work from any directory.
func SSHFlags(into *sshconfig.Flags) command.Flags {
	return command.Flags{
		command.String(&into.ConfigFile, "F", "", "ssh configuration `FILE`"),
		command.Strings(&into.Identities, "i", "identity `FILE`; may be given more than once"),
		command.String(&into.Jump, "J", "", "jump `HOST`"),
		PortFlag(&into.Port),
		command.Strings(&into.Options, "o", "ssh configuration `OPTION`; may be given more than once"),
		command.String(&into.Transport, "transport", "", "connect with the transport plugin `NAME` (see fleet plugin ls)"),
		command.Strings(&into.TransportOptions, "transport-option", "`KEY=VALUE` for the transport; may be given more than once"),
	}.For("SSH")
}

// PortFlag returns the flag -p, which is one of SSHFlags.
func PortFlag(into *int) command.Flag { return command.Int(into, "p", 0, "`PORT`") }

// Verbosef prints a line on standard error if -v is set.
func Verbosef(c *command.Call, format string, args ...any) {
	if GlobalsOf(c).Verbose {
		c.Notef(format, args...)
	}
}
