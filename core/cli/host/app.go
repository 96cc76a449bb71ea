// Package host implements the fleet-host program, which runs the commands that need SSH or plugins. It also
// runs the server that shares SSH connections. People never start fleet-host directly: fleet-front starts it
// and passes on the command line, as git does with its helpers.
//
// The program has the whole table of commands: those of this package, each in the file of its name, and those that
// fleet-front runs too. It therefore also prints the list of commands, completes command lines, and starts programs
// on PATH.
package host

import (
	"slices"

	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/complete"
	"fleet.example/fleet/core/cli/localcmd"
	"fleet.example/fleet/core/cli/ordercmd"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
)

// Build holds the values that the linker sets in this program.
type Build struct {
	Version string
	// ArtifactSigner is a public key in authorized_keys format, or "". fleet trusts artifacts that are
	// signed with this key, or with a key that the person added.
	ArtifactSigner string
}

// Main runs fleet-host and returns its exit code.
func Main(args []string, std command.IO, b Build) int {
	return App(std.Getenv, b).Main(args, std)
}

// App returns the program fleet with all of its commands.
func App(getenv func(string) string, b Build) *command.App {
	via := reach.OverLinks()
	commands := merge(ownCommands(b, via), cli.Commands(b.Version, via))
	app := cli.App(getenv, b.Version, arrange(commands))
	app.Around = ask.WithTeams(readTeam)
	app.External = func() []*command.Command { return localcmd.ExternalCommands(getenv("PATH")) }
	itself := func() *command.App { return app }
	completer := command.Completer{Values: complete.Values, External: localcmd.CompleteExternal}
	app.Commands = append(app.Commands, command.ManualCommand(itself, "1"), command.CompleteCommand(itself, completer))
	return app
}

// ownCommands returns the commands that fleet-front leaves to this program. A group without a summary adds its
// subcommands to the group of the same name in fleet-front.
func ownCommands(b Build, via reach.Reach) []*command.Command {
	return []*command.Command{
		admitCommand(b),
		approveCommand(b),
		artifactCommand(b),
		command.CompletionCommand(""),
		denyCommand(b),
		depotCommand(b),
		installCommand(b),
		loginCommand(b),
		pluginCommand(b),
		proxyCommand(b),
		restartCommand(b, via),
		rollbackCommand(b),
		runCommand(b, via),
		signChangeCommand(b),
		signStatementCommand(b),
		signersCommand(b),
		teamCommand(b),
		testCommand(b),
		trustCommand(b),
		uninstallCommand(b),
		updateCommand(b),
		{Name: "host", Sub: []*command.Command{hostLinkCommand(b), hostAudienceCommand(b)}},
		{Name: "mux", Sub: []*command.Command{muxServeCommand(b)}},
		{Name: "order", Sub: []*command.Command{orderSubmitCommand(b, via), orderRetryCommand(b, via), orderCancelCommand(b, via), orderRunCommand(b, via), ordercmd.OutputCommand(via, chosenDepot)}},
	}
}

// merge returns the commands of both tables. A group that is in both has the subcommands of "own" first.
func merge(own, front []*command.Command) []*command.Command {
	all := front
	for _, cmd := range own {
		i := slices.IndexFunc(front, func(c *command.Command) bool { return c.Name == cmd.Name })
		if i < 0 {
			all = append(all, cmd)
			continue
		}
		front[i].Sub = slices.Concat(cmd.Sub, front[i].Sub)
	}
	return all
}
