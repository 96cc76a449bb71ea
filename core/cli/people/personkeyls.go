package people

import (
	"context"
	"time"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

func personKeyLsCommand() *command.Command {
	var opts personOptions
	return &command.Command{
		Name:       "ls",
		ArgsUsage:  "NAME",
		Summary:    "list a user's keys",
		Flags:      command.ListFlags(),
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.name},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runPersonKeyLs(ctx, c, opts) }),
	}
}

func runPersonKeyLs(ctx context.Context, c *factory.Call, opts personOptions) error {
	if err := checkName(opts.name); err != nil {
		return err
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	person, err := client.Person(ctx, opts.name)
	if err != nil {
		return planeops.ExplainUnknownPerson(ctx, client, opts.name, err)
	}
	if c.WantsJSON() {
		return command.PrintJSONList(c.Call, person, person.Keys)
	}
	return keyGrid(person.Keys, time.Now()).Write(termtable.ScreenOf(c.Call))
}

func keyGrid(list []wire.PersonKey, now time.Time) *termtable.Grid {
	g := &termtable.Grid{Header: []string{"FINGERPRINT", "TYPE", "ADDED", "LAST USED"}, TruncatableColumns: []int{0, 1}}
	for _, k := range list {
		used := "never"
		if k.LastUsed != nil {
			used = printable.Age(now.Sub(k.LastUsed.Time)) + " ago"
		}
		g.Add(termtable.Cell{Text: k.Fingerprint}, termtable.Cell{Text: k.Type},
			termtable.Cell{Text: printable.Age(now.Sub(k.AddedAt.Time)) + " ago"}, termtable.Cell{Text: used})
	}
	return g
}
