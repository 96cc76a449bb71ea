package cli

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/system/agentpath"
)

func rollbackCommand() *command.Command {
	return &command.Command{Name: "rollback", Summary: "roll back to the version from before the last update",
		Help: `Running sessions continue. If the previous version does not check in, the machine
returns to the current one. A second rollback undoes the first. The command can run
as an order.`,
		Flags: command.JSONFlags(false), Run: withExistingInstallation(runRollback)}
}

func runRollback(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	doc, err := runMaintenanceHelper(ctx, c, d, "rollback")
	return c.PrintResult(doc, err, func() error {
		_, err := c.Stdout.Println("rolled back to", cmp.Or(doc.Artifact.Version, doc.Artifact.SHA256))
		return err
	})
}
