package cli

import (
	"context"
	"errors"
	"sync"

	"fleet.example/fleet/core/cli/session"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/relay"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// runInMux implements mux.RunForClient.
func runInMux(ctx context.Context, client reach.MuxClient, p sshconfig.UserEnv, args []string, std command.IO) int {
	app := appForMux(std.Getenv, reach.ForMuxClient(client, p), args)
	applyMuxRules(client, app.Commands)
	app.WrapRun = func(ctx context.Context, c *command.Call, run func(context.Context) error) error {
		if !muxMayRun(c.MuxPolicy(), c) { // before the mux reads a job's files, or asks the depot
			return errDeclined
		}
		return teamautosave.WrapCommand(ctx, c, run)
	}
	return app.MainContext(ctx, args, std)
}

// appForMux builds only the commands for sessions if the line begins with one. The whole table costs a tenth of a short command's time.
func appForMux(getenv func(string) string, via reach.Reach, args []string) *command.App {
	whole := sync.OnceValue(func() *command.App { return newApp(getenv, "", commands(installenv.Build{}, via)) })
	beginsWithSessionCommand := len(args) >= 2 && (args[1] == "exec" || args[1] == "rsh")
	if !beginsWithSessionCommand {
		return whole()
	}

	app := newApp(getenv, "", skipUpfrontSync(relay.WrapCommands(via, session.Commands)...))
	app.Whole = whole
	return app
}

// errDeclined tells the client to run the command itself. Its text is never shown.
var errDeclined = errors.New("the mux does not run this command")

// applyMuxRules wraps each command so that, inside the mux, it obeys its MuxPolicy field: whether the mux may run it, and at
// which point the mux takes over from the client.
func applyMuxRules(client reach.MuxClient, commands []*command.Command) {
	for _, cmd := range commands {
		applyMuxRules(client, cmd.Sub)
		applyMuxRules(client, cmd.OptionalSub)
		cmd.RunRaw = nil
		rule, run := cmd.MuxPolicy, cmd.Run

		cmd.Run = func(ctx context.Context, c *command.Call) error {
			if !muxMayRun(rule, c) {
				return errDeclined
			}
			if rule.CommitPoint == command.CommitOnOutput {
				client.EnableAutoBegin()
			}
			if err := run(ctx, c); err != nil || rule.CommitPoint == command.CommitExplicitly {
				return err
			}
			_, _, err := client.BeginSession(ctx, false)
			return err
		}
	}
}

// muxMayRun reports whether the mux may run this call of a command.
func muxMayRun(rule command.MuxPolicy, c *command.Call) bool {
	globals := cmdflags.GlobalsOf(c)
	switch {
	case rule.CommitPoint == command.NotInMux, globals.NoMux, globals.Verbose, c.Getenv(factory.InviteVariable) != "":
		return false
	case globals.TokenFile != "" && !reach.IsProcessIndependentFile(c.ResolvePath(globals.TokenFile)):
		return false
	}
	return rule.Accepts == nil || rule.Accepts(c)
}
