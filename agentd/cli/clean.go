package cli

import (
	"context"
	"path/filepath"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/agentpath"
)

func cleanCommand() *command.Command {
	return &command.Command{Name: "clean", Summary: "remove the files that ended orders have left",
		Help: `The agent cannot remove what an order has created as another account, for example with sudo. Run
this command as root for these files. It leaves mount points with their contents, and names them.`,
		Run: func(ctx context.Context, c *command.Call) error {
			d, _, err := dirs(ctx, c)
			if err != nil && d.Data == "" { // root may not trust another account's service record, and does not need it
				return err
			}
			return removeLeftovers(d)
		}}
}

func removeLeftovers(d agentpath.Dirs) error {
	if err := session.RemoveLeftovers(filepath.Join(d.Data, agentpath.SessionsDir)); err != nil {
		return fault.New(fault.Refused, "files_left", "cannot remove all that orders have left: %w", err).
			WithHint("unmount what is mounted there, and run on the machine: %s", agent.CleanCommand(d.Data))
	}
	return nil
}
