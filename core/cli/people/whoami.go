package people

import (
	"context"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/factory"
)

func whoamiCommand() *command.Command {
	return &command.Command{
		Name:    "whoami",
		Summary: "show who you are at the plane",
		Flags:   command.JSONFlags(false),
		Run:     runWhoami,
	}
}

func runWhoami(ctx context.Context, c *command.Call) error {
	_, client, err := factory.Of(c).Connect()
	if err != nil {
		return err
	}

	who, err := client.Whoami(ctx)
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		who.Schema = wire.SchemaWhoami
		return c.Print(who)
	}
	rights := who.Role
	if len(who.Scopes) > 0 {
		rights = "scopes " + strings.Join(who.Scopes, ",")
	}
	until := ""
	if who.ExpiresAt != nil {
		until = ", until " + who.ExpiresAt.Local().Format(time.DateTime)
	}
	_, err = c.Stdout.Printf("%s %s (%s) at %s%s\n", who.Kind, who.Name, rights, client.URL(), until)
	return err
}
