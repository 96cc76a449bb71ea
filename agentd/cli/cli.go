// Package cli implements agentd's commands. One runs the daemon. The others install a credential, show the
// status, and stop, start, update or remove the agent. A user runs them directly, or fleet runs them over
// SSH. They talk to the running agent through mint.sock, or read the disk if no agent is running.
package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"

	"fleet.example/fleet/agentd/account"
	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/agentd/installation"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/inheritedfd"
)

// Main runs one command and returns its exit code.
func Main(args []string, std command.IO, version string) int {
	return App(version).Main(args, std)
}

// App describes the commands of agentd.
func App(version string) *command.App {
	return &command.App{
		Name: "agentd", Summary: "connect this machine to its plane, and let users run commands on it", Version: version, Examples: examples,
		GlobalFlags: new(globalOptions).flags(),
		WrapRun: func(ctx context.Context, _ *command.Call, run func(context.Context) error) error {
			inheritedfd.CloseOnExec() // enroll, start and other commands leave processes in the background
			return run(ctx)
		},
		Commands: []*command.Command{
			runCommand(version), enrollCommand(version), credentialCommand(), idCommand(),
			signersCommand(), proxyCommand(), tokenCommand(), loginCommand(), bridgeCommand(),
			stopCommand(version), startCommand(version), statusCommand(version),
			probeCommand(), healthCommand(), cleanCommand(), logsCommand(), outputCommand(),
			sessionsCommand(), restartCommand(), rollbackCommand(),
			updateCommand(), uninstallCommand(), versionCommand(version),
			orderCarrierCommand(), reachCommand(), updateMonitorCommand(), finishUninstallCommand(),
		},
	}
}

// globalOptions holds the flags that every command has.
type globalOptions struct {
	dataDir, runtimeDir string
}

func (o *globalOptions) flags() command.Flags {
	return command.Flags{
		command.String(&o.dataDir, "data", "", "the agent's data `DIR`"),
		command.String(&o.runtimeDir, "runtime", "", "the `DIR` for the agent's sockets"),
	}
}

func globalsOf(c *command.Call) (o globalOptions) {
	c.Bind(o.flags())
	return o
}

// findDirs finds the directories of the installation that the command acts on.
func findDirs(ctx context.Context, c *command.Call) (agentpath.Dirs, account.Account, error) {
	a := account.Current(ctx)
	globals := globalsOf(c)
	d, err := installation.FindDirs(a, c.Getenv, globals.dataDir, globals.runtimeDir)
	return d, a, err
}

// withDirs adapts `run` for use as a command's Run function, passing it the installation's directories.
func withDirs(run func(ctx context.Context, c *command.Call, d agentpath.Dirs) error) func(context.Context, *command.Call) error {
	return func(ctx context.Context, c *command.Call) error {
		d, _, err := findDirs(ctx, c)
		if err != nil {
			return err
		}
		return run(ctx, c, d)
	}
}

// makeDataDir creates the data directory and its log subdirectory. Some service managers write to a file in the
// log directory before agentd runs.
func makeDataDir(data string) error {
	if err := os.MkdirAll(filepath.Join(data, agentpath.LogDir), 0o700); err != nil {
		return fmt.Errorf("cannot create the data directory: %w", err)
	}
	if err := installation.CheckPrivate(data); err != nil {
		return fault.New(fault.Failure, "data_unusable", "cannot use the data directory: %w", err)
	}
	return nil
}

// ownArtifactVersion returns the version of the artifact that this program came in. Updates compare that version, and it
// can differ from the one that the program was built with. Outside an artifact, the result is "built".
func ownArtifactVersion(built string) string {
	exe, err := os.Executable()
	if err == nil {
		exe, err = filepath.EvalSymlinks(exe)
	}
	if err != nil {
		return built
	}
	return cmp.Or(enroll.VersionIn(filepath.Dir(exe)), built)
}

func versionCommand(version string) *command.Command {
	return &command.Command{Name: "version", Summary: "print the version", Flags: command.JSONFlags(false),
		Run: func(_ context.Context, c *command.Call) error {
			if c.WantsJSON() {
				return c.PrintJSON(wire.Version{Schema: wire.SchemaVersion, Version: version, Level: wire.CurrentLevel, Features: wire.AgentFeatures})
			}
			c.Stdout.Printf("agentd %s\n", version)
			return nil
		}}
}
