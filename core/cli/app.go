package cli

import (
	"os"
	"slices"
	"syscall"

	"fleet.example/fleet/core/cli/agentcmd"
	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/localcmd"
	"fleet.example/fleet/core/cli/ordercmd"
	"fleet.example/fleet/core/cli/planecmd"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/mux"
	"fleet.example/fleet/core/workstation/operator"
)

// Main runs fleet-front and returns its exit code.
func Main(args []string, std command.IO, version string) int {
	args = planecmd.OrGreeting(args)
	app := App(std.Getenv, version, Commands(version, reach.OverLinks()))
	if !app.Has(args) {
		return becomeHost(args, std)
	}
	return app.Main(args, std)
}

// App returns the program fleet with the given commands.
func App(getenv func(string) string, version string, commands []*command.Command) *command.App {
	return &command.App{
		Name:      "fleet",
		Summary:   "manage machines that accept no inbound connections",
		Version:   version,
		Flags:     operator.CommonFlags(),
		Commands:  commands,
		Topics:    topics,
		Examples:  examples,
		ShortHelp: true,
		Signals:   true,
		Around:    ask.WithTeams(ask.ReadTeam),
		Config:    func() (map[string]string, error) { return operator.LoadSettings(operator.DirsOf(getenv)) },
	}
}

// Commands returns the commands that need neither SSH nor plugins. Package host adds the others, and decides their
// places in the help.
func Commands(version string, via reach.Reach) []*command.Command {
	return slices.Concat(
		agentcmd.Commands(via),
		planecmd.Commands(),
		localcmd.Commands(version),
		[]*command.Command{ordercmd.Command(via)},
	)
}

// becomeHost replaces this process with fleet-host, and passes the arguments on. It returns only if that fails.
func becomeHost(args []string, std command.IO) (exit int) {
	program, err := mux.Executable()
	if err == nil {
		err = syscall.Exec(program, append([]string{"fleet-host"}, args[1:]...), os.Environ())
	}
	f := fault.Of(err)
	f.Msg = "cannot run fleet-host: " + f.Msg
	command.PrintError(std.Stderr, "fleet", f)
	return f.Exit
}
