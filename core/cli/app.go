package cli

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/wire"
)

// Main runs fleet-front and returns its exit code.
func Main(args []string, std command.IO, version string) int {
	app := &command.App{Name: "fleet", Summary: "manage machines that accept no inbound connections", Version: version,
		Flags: operator.CommonFlags(), Signals: true, Commands: Commands(version), Topics: topics, Unknown: external,
		Config: func() (map[string]string, error) { return operator.LoadSettings(operator.DirsOf(std.Getenv)) },
	}
	passOn(app.Commands)
	return app.Main(args, std)
}

// Commands returns every command of fleet, in the order of fleet help. Commands that need SSH or
// plugins have no function here. fleet-front passes them on to fleet-host, and package host has
// their functions.
func Commands(version string) []*command.Command {
	return slices.Concat([]*command.Command{
		loginCommand(), logoutCommand(), whoamiCommand(), webCommand(),
		testCommand(), trustCommand(), installCommand(), approveCommand(), denyCommand(), updateCommand(), rollbackCommand(), uninstallCommand(),
		lsCommand(), showCommand(), waitCommand(), hostCommand(), renameCommand(), labelCommand(), rotateCommand(), drillCommand(), transferCommand(), deleteCommand(),
		proxyCommand(), sshConfigCommand(),
	}, DataPath(overLinks()), []*command.Command{
		signersCommand(), auditCommand(), tokenCommand(), personCommand(),
		pluginCommand(), artifactCommand(version), muxCommand(), versionCommand(version),
	})
}

// passOn makes fleet-front start fleet-host for each command that has no function in this package.
func passOn(table []*command.Command, group ...string) {
	for _, c := range table {
		name := append(slices.Clone(group), c.Name)
		passOn(c.Sub, name...)
		if c.Run == nil && len(c.Sub) == 0 {
			c.Raw = becomeHost(name)
		}
	}
}

// becomeHost replaces this process by fleet-host, with the arguments as they were typed.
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

// external runs the program fleet-NAME from PATH, as git does for its commands. It does not run the
// helper programs and plugins of fleet itself.
func external(_ context.Context, std command.IO, name string, args []string) (exit int, known bool) {
	if wire.CheckName(name) != nil || name == "host" || name == "plugins" {
		return 0, false
	}
	for _, kind := range []string{"transport-", "service-", "probe-"} {
		if strings.HasPrefix(name, kind) {
			return 0, false
		}
	}
	program, err := exec.LookPath("fleet-" + name)
	if err != nil {
		return 0, false
	}
	err = syscall.Exec(program, append([]string{"fleet-" + name}, args...), os.Environ())
	command.NewText(std.Stderr).Printf("fleet: cannot run %s: %s\n", program, err)
	return fault.Failure, true
}
