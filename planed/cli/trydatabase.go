package cli

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/setup"
)

func tryDatabaseCommand() *command.Command {
	var asService bool
	return &command.Command{
		Name: setup.TryDatabaseVerb, Summary: "log in to the plane's PostgreSQL database, before an upgrade", Hidden: true,
		Flags: command.Flags{dataFlag(), command.Bool(&asService, "as-service", "use the account and environment of the running service")},
		Run: func(ctx context.Context, c *command.Call) error {
			if asService {
				return setup.CheckDatabase(ctx)
			}
			dir, _, err := loadDataDirConfig(c)
			if err != nil {
				return err
			}
			return datadir.TryDatabaseLogin(ctx, dir)
		},
	}
}
