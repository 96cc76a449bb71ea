package people

import (
	"context"
	"strconv"
	"time"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

func personLsCommand() *command.Command {
	return &command.Command{
		Name:    "ls",
		Summary: "list users and pending invitations",
		Flags:   command.ListFlags(),
		Run:     factory.AdaptRun(runPersonLs),
	}
}

func runPersonLs(ctx context.Context, c *factory.Call) error {
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	list, err := client.Persons(ctx)
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return command.PrintJSONList(c.Call, list, list.Persons)
	}
	me, err := client.Whoami(ctx)
	if err != nil {
		return err
	}
	if err := personGrid(list.Persons, me, time.Now()).Write(termtable.ScreenOf(c.Call)); err != nil {
		return err
	}
	for _, i := range list.Invitations {
		c.Notef("%s is invited as %s by %s; the invitation expires at %s", i.Name, i.Role, i.By, i.ExpiresAt.DisplayLocal())
	}
	return nil
}

// personGrid formats users as a table. It shows token counts only for the users whose tokens "me" may see.
func personGrid(list []wire.Person, me wire.Whoami, now time.Time) *termtable.Grid {
	g := &termtable.Grid{Header: []string{"NAME", "ROLE", "STATE", "KEYS", "SESSIONS", "TOKENS", "LAST LOGIN"}, TruncatableColumns: []int{0}}
	for _, p := range list {
		state := termtable.Cell{Text: "active"}
		last := "never"
		if p.Locked {
			state = termtable.Cell{Text: "locked", Shade: termtable.Bad}
		}
		if p.LastLogin != nil {
			last = printable.Age(now.Sub(p.LastLogin.Time)) + " ago"
		}

		tokens := "-"
		if me.Role == wire.RoleOwner || me.Name == p.Name {
			tokens = strconv.Itoa(len(p.TokenNames))
		}

		g.Add(termtable.Cell{Text: p.Name}, termtable.Cell{Text: p.Role}, state, termtable.Cell{Text: strconv.Itoa(len(p.Keys))},
			termtable.Cell{Text: strconv.Itoa(p.Sessions)}, termtable.Cell{Text: tokens}, termtable.Cell{Text: last})
	}

	return g
}
