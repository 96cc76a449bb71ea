// Package host implements the fleet-host program, which runs the commands that need SSH or plugins. It also
// runs the server that shares SSH connections. People never start fleet-host directly: fleet-front starts it
// and passes on the command line, as git does with its helpers.
//
// The names, flags and help texts of the commands are in package cli. A command that needs neither SSH nor
// plugins is also implemented there.
package host

import (
	"context"
	"strings"

	"fleet.example/fleet/core/cli"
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
	app := &command.App{
		// Messages use the name "fleet", because that is what the person typed.
		Name: "fleet", Summary: "the commands that need SSH or plugins", Version: b.Version,
		Flags: operator.CommonFlags(), Signals: true, Examples: cli.Examples,
		Config:   func() (map[string]string, error) { return operator.LoadSettings(operator.DirsOf(std.Getenv)) },
		Commands: append(attach(b, cli.Commands(b.Version), ""), signStatementCommand(b), signChangeCommand(b), muxCommand(b)),
	}
	return app.Main(args, std)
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
func attach(b Build, table []*command.Command, group string) []*command.Command {
	var out []*command.Command
	for _, c := range table {
		if c.Run != nil {
			continue
		}
		c.Sub, c.Verbs = attach(b, c.Sub, group+c.Name+" "), attach(b, c.Verbs, group+c.Name+" ")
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
