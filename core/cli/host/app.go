// Package host implements the fleet-host program, which runs the commands that need SSH or plugins. It also
// runs the server that shares SSH connections. People never start fleet-host directly: fleet-front starts it
// and passes on the command line, as git does with its helpers.
//
// The program has the whole table of commands: those of this package, each in the file of its name, and those that
// fleet-front runs too. It therefore also prints the list of commands, completes command lines, and starts programs
// on PATH.
package host

import (
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/complete"
	"fleet.example/fleet/core/cli/localcmd"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/operator"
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
	commands := merge(ownCommands(b), cli.Commands(b.Version, reach.OverLinks()))
	app := cli.App(getenv, b.Version, arrange(commands))
	app.External = func() []*command.Command { return localcmd.ExternalCommands(getenv("PATH")) }
	itself := func() *command.App { return app }
	completer := command.Completer{Values: complete.Values, External: localcmd.CompleteExternal}
	app.Commands = append(app.Commands, command.ManualCommand(itself, "1"), command.CompleteCommand(itself, completer))
	return app
}

// ownCommands returns the commands that fleet-front leaves to this program. A group without a summary adds its
// subcommands to the group of the same name in fleet-front.
func ownCommands(b Build) []*command.Command {
	return append(withFunctions(b, []*command.Command{
		loginCommand(), testCommand(), trustCommand(), installCommand(), approveCommand(), denyCommand(),
		updateCommand(), rollbackCommand(), uninstallCommand(), proxyCommand(), signersCommand(), pluginCommand(), artifactCommand(b.Version),
		{Name: "host", Sub: []*command.Command{hostLinkCommand(), hostAudienceCommand()}},
		{Name: "order", Sub: []*command.Command{orderSubmitCommand()}},
	}, ""), signStatementCommand(b), signChangeCommand(b), muxCommand(b), command.CompletionCommand(""))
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

// function is the implementation of a command.
type function func(ctx context.Context, e *env, c *command.Call) error

// functions holds the implementations of the commands that need SSH or plugins, keyed by full command name.
// cli.Commands declares these commands.
var functions = map[string]function{
	"login": runLogin, "test": runTest, "approve": runApprove, "deny": runDeny,
	"trust": runTrust, "trust ls": runTrustList, "trust rm": runTrustRemove,
	"install": runInstall, "update": runUpdate, "rollback": runRollback, "uninstall": runUninstall, "host link": runLink,
	"host audience": runAudience, "order submit": runOrderSubmit,
	"proxy show": runProxyShow, "proxy set": runProxySet,
	"signers ls": runSignersList, "signers add": runSignersAdd, "signers rm": runSignersRemove,
	"plugin ls":       runPluginList,
	"plugin describe": runPluginDescribe, "plugin test": runPluginTest,
	"artifact bundle": runArtifactBundle, "artifact verify": runArtifactVerify, "artifact trust": runArtifactTrust,
}

// bare holds the commands that do not need the person's configuration and state directories, keyed by full
// command name.
var bare = map[string]func(ctx context.Context, b Build, c *command.Call) error{
	"plugin relay": runPluginRelay, "artifact build": runArtifactBuild, "plugin install": runPluginInstall, "plugin rm": runPluginRemove,
}

// attach returns the commands that package cli declares but does not implement. It sets each command's Run
// from the "functions" or "bare" map.
func withFunctions(b Build, table []*command.Command, group string) []*command.Command {
	var out []*command.Command
	for _, c := range table {
		if c.Run != nil {
			continue
		}
		c.Sub, c.Verbs = withFunctions(b, c.Sub, group+c.Name+" "), withFunctions(b, c.Verbs, group+c.Name+" ")
		if run := functions[group+c.Name]; run != nil {
			c.Run = func(ctx context.Context, c *command.Call) error {
				e, err := newEnv(b, c)
				if err != nil {
					return err
				}
				return operator.ExplainHost(c, destination(c), run(ctx, e, c))
			}
		}
		if run := bare[group+c.Name]; run != nil {
			c.Run = func(ctx context.Context, c *command.Call) error { return run(ctx, b, c) }
		}
		if c.Run != nil || len(c.Sub) > 0 {
			out = append(out, c)
		}
	}
	return out
}

// destination returns the HOST argument.
func destination(c *command.Call) string { return strings.TrimSpace(c.Arg(0)) }
