package cli

import (
	"context"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func healthCommand() *command.Command {
	return &command.Command{Name: "health", Summary: "show the last result and output of each health check",
		Help: `A health check is an executable in the directory $FLEET_CHECKS. The agent runs it every minute, and
agentd probe runs it now. The exit code is 0 even if a check fails.`,
		Flags: command.JSONFlags(false), Run: withExistingInstallation(showHealth)}
}

func showHealth(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	var doc wire.HealthChecks
	err := newMintClient(d.Runtime).call(ctx, "GET", wire.PathHealthChecks, nil, &doc)
	return c.PrintResult(doc, err, func() error {
		if len(doc.Checks) == 0 {
			c.Notef("the agent found no health checks in %s", doc.Dir)
		}
		for _, line := range doc.StatusLines(time.Now()) {
			c.Stdout.Printf("%s\n", line)
		}
		return nil
	})
}
