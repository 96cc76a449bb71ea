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
	return &command.Command{Name: "clean", Summary: "remove files left behind by finished orders",
		Help: `The agent cannot remove files that an order created as another account, for example with sudo. Run
this command as root to remove them. It skips mount points and their contents, and lists them.`,
		Run: func(ctx context.Context, c *command.Call) error {
			d, _, err := findDirs(ctx, c)
			if err != nil && d.Data == "" { // root may not trust another account's service record, and does not need it
				return err
			}
			return removeOrderLeftovers(d)
		}}
}

func removeOrderLeftovers(d agentpath.Dirs) error {
	if err := session.RemoveLeftovers(filepath.Join(d.Data, agentpath.SessionsDir)); err != nil {
		return fault.New(fault.Refused, "files_left", "cannot remove some files left behind by orders: %w", err).
			WithHint("unmount anything that is mounted there, then run this on the machine: %s", agent.CleanLeftoversCommand(d.Data))
	}
	return nil
}
