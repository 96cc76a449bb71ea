package host

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

var rollbackSpec = fanout.Spec{Does: "roll back", Several: true, Linked: true}

func rollbackCommand(b Build) *command.Command {
	return &command.Command{
		Name:    "rollback",
		Args:    "MACHINE…|SELECTOR",
		Summary: "return machines to the version before the last update",
		Help: `Running sessions continue. If the previous version does not check in, the machine
returns to the current one by itself. A second rollback undoes the first.`,
		Max:   -1,
		Flags: command.JSONFlags(true).With(rollbackSpec.Flags()...),
		Run:   withEnv(b, runRollback),
	}
}

func runRollback(ctx context.Context, e *env, c *command.Call) error {
	return changeMachines(ctx, e, c, rollbackSpec, "rolled back", rollBack)
}

func rollBack(ctx context.Context, in *install.Env, link operator.Link) (*wire.Install, error) {
	return in.Rollback(ctx, link)
}
