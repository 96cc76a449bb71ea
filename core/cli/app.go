package cli

import (
	"context"
	"os"
	"slices"
	"syscall"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/operator"
)

// Main runs fleet-front and returns its exit code.
func Main(args []string, std command.IO, version string) int {
	app := App(std.Getenv, version)
	passOn(app.Commands)
	whole := func() *command.App { return App(std.Getenv, version) }
	app.Commands = append(app.Commands, command.ManualCommand(whole, "1"),
		command.CompleteCommand(whole, command.Completer{Values: completeValues, External: completeExternal}))
	return app.Main(orGreeting(args), std)
}

// App defines the complete fleet command line, including the commands that fleet-host implements.
func App(getenv func(string) string, version string) *command.App {
	return &command.App{Name: "fleet", Summary: "manage machines that accept no inbound connections", Version: version,
		Flags: operator.CommonFlags(), Signals: true, Commands: Commands(version), Topics: topics, Examples: Examples,
		External: func() []*command.Command { return externalCommands(getenv("PATH")) },
		Config:   func() (map[string]string, error) { return operator.LoadSettings(operator.DirsOf(getenv)) },
	}
}

// Commands returns all fleet commands, in the order in which fleet help lists them. Commands that need SSH or
// plugins have no Run function here: package host implements them, and fleet-front hands them over to
// fleet-host.
func Commands(version string) []*command.Command {
	return slices.Concat([]*command.Command{
		loginCommand(), logoutCommand(), whoamiCommand(), webCommand(),
		testCommand(), trustCommand(), installCommand(), approveCommand(), denyCommand(), updateCommand(), rollbackCommand(), uninstallCommand(),
		overviewCommand(), lsCommand(), showCommand(), waitCommand(), hostCommand(), renameCommand(), labelCommand(), rotateCommand(), drillCommand(), transferCommand(), deleteCommand(),
		proxyCommand(), sshConfigCommand(),
	}, DataPath(overLinks()), []*command.Command{
		signersCommand(), auditCommand(), tokenCommand(), personCommand(),
		pluginCommand(), artifactCommand(version), muxCommand(), configCommand(), command.CompletionCommand(groupTools), versionCommand(version),
	})
}

// passOn makes fleet-front start fleet-host for each command that this package does not implement.
func passOn(table []*command.Command, group ...string) {
	for _, c := range table {
		name := append(slices.Clone(group), c.Name)
		passOn(c.Sub, name...)
		if c.Run == nil && len(c.Sub) == 0 {
			c.Raw = becomeHost(name)
		}
	}
}

// becomeHost returns a handler that replaces this process with fleet-host, keeping the same arguments.
func becomeHost(name []string) func(context.Context, command.IO, []string) int {
	return func(_ context.Context, std command.IO, args []string) int {
		program, err := mux.Executable()
		if err == nil {
			err = syscall.Exec(program, slices.Concat([]string{"fleet-host"}, name, args), os.Environ())
		}
		f := fault.Of(err)
		f.Msg = "cannot run fleet-host: " + f.Msg
		command.PrintError(std.Stderr, "fleet", f)
		return f.Exit
	}
}
