package people

import (
	"context"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

func tokenLsCommand() *command.Command {
	return &command.Command{Name: "ls", Summary: "list tokens", Flags: command.ListFlags(), Run: factory.AdaptRun(runTokenLs)}
}

func runTokenLs(ctx context.Context, c *factory.Call) error {
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	list, err := client.Tokens(ctx)
	if err != nil {
		return err
	}
	if list.Tokens == nil {
		list.Tokens = []wire.Token{}
	}
	if c.WantsJSON() {
		return command.PrintJSONList(c.Call, list, list.Tokens)
	}
	if len(list.Tokens) == 0 {
		c.Notef("no tokens")
		return nil
	}
	return tokenGrid(list.Tokens, time.Now()).Write(termtable.ScreenOf(c.Call))
}

func tokenGrid(list []wire.Token, now time.Time) *termtable.Grid {
	g := &termtable.Grid{Header: []string{"NAME", "OWNER", "SCOPES", "ENDS IN", "LAST USED"}, TruncatableColumns: []int{0, 1, 2}}
	for _, k := range list {
		used := "never"
		ends := termtable.Cell{Text: "ended", Shade: termtable.Bad}
		if k.LastUsed != nil {
			used = printable.Age(now.Sub(k.LastUsed.Time)) + " ago"
		}
		if left := k.ExpiresAt.Sub(now); left > 0 {
			ends = termtable.Cell{Text: printable.Age(left)}
		}
		g.Add(termtable.Cell{Text: k.Name}, termtable.Cell{Text: k.Owner}, termtable.Cell{Text: strings.Join(k.Scopes, ",")}, ends, termtable.Cell{Text: used})
	}

	return g
}
