package workspace

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
)

type cleanOptions struct {
	machine, name string
	variables     reach.EnvFlags
	sshAgent      reach.SSHAgentFlag
}

func cleanCommand(via reach.Reach) *command.Command {
	var opts cleanOptions
	return &command.Command{
		Name:      "clean",
		ArgsUsage: "MACHINE NAME",
		Summary:   "run the cleanup script, but keep the workspace and its files",
		Help: "The script does not run while a session is running in the workspace. If the script fails, so does this command. The " +
			"workspace stays usable, and fleet workspace rm runs the script again.",
		MinArgs: 2, MaxArgs: 2,
		Positional: []*string{&opts.machine, &opts.name},
		Flags:      command.JSONFlags(false).With(envFileFlag(&opts.variables), opts.sshAgent.Flag(sshAgentUsage)),
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runClean(ctx, c, via, opts) }),
	}
}

func runClean(ctx context.Context, c *factory.Call, via reach.Reach, opts cleanOptions) error {
	if err := checkWorkspaceName(opts.name); err != nil {
		return err
	}

	env, err := readScriptVariables(c.Call, opts.variables)
	if err != nil {
		return err
	}

	agent, err := via.OpenAgent(ctx, c, opts.machine)
	if err != nil {
		return err
	}
	defer agent.Close()

	stopSSHAgent, err := agent.ForwardSSHAgent(ctx, opts.sshAgent, wire.NewSessionID(), env)
	if err != nil {
		return err
	}
	defer stopSSHAgent()

	kept, err := agent.RunWorkspaceCleanup(ctx, opts.name, wire.RemoveWorkspaceRequest{CleanupEnv: env})
	if err == nil && !kept.HasCleanupScript {
		c.Notef("fleet: workspace %s has no cleanup script", opts.name)
	}

	return c.PrintResult(agent.MachineCall.WithIDAndName(kept), withBusySessionsHint(ctx, agent, opts.name, err), nil)
}
