package cli

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func rollbackCommand() *command.Command {
	var forward bool
	return &command.Command{Name: "rollback", Summary: "roll back to the version from before the last update",
		Help: `Running sessions continue. If the previous version does not check in, the machine
returns to the current one. A second rollback changes nothing. The command can run
as an order.`,
		Flags: command.JSONFlags(false).With(command.Bool(&forward, "forward", "undo a rollback, without a download")),
		Run: withExistingInstallation(func(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
			return runRollback(ctx, c, d, forward)
		})}
}

func runRollback(ctx context.Context, c *command.Call, d agentpath.Dirs, forward bool) error {
	doc, err := runMaintenanceHelper(ctx, c, d, "--forward="+strconv.FormatBool(forward), "rollback")
	return c.PrintResult(doc, err, func() error {
		text := "rolled back to "
		if forward {
			text = "went forward to "
		}
		text += cmp.Or(doc.Artifact.Version, doc.Artifact.SHA256)

		isUnchanged := func(s wire.InstallStep) bool { return s.Name == "verify" && s.Status == wire.StepSkipped }
		if i := slices.IndexFunc(doc.Steps, isUnchanged); i >= 0 {
			text = doc.Steps[i].Detail
		}
		_, err := c.Stdout.Println(text)
		return err
	})
}
