package host

import (
	"context"
	"time"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

func lsCommand() *command.Command {
	return &command.Command{
		Name:      "ls",
		Summary:   "list the links",
		Flags:     command.ListFlags(),
		MuxPolicy: command.MuxPolicy{CommitPoint: command.CommitOnOutput},
		Run:       factory.AdaptRun(runLs),
	}
}

func runLs(_ context.Context, c *factory.Call) error {
	plane, links, err := loadLinks(c)
	if err != nil {
		return err
	}

	switch {
	case c.JSONLines:
		for _, l := range links {
			if err := c.PrintJSON(phrase.WithMachineRef(l.MachineID, l.MachineName, linkDoc{wire.SchemaLink, l})); err != nil {
				return err
			}
		}
		return nil
	case c.JSON:
		return c.PrintJSON(linksDoc{wire.SchemaLinks, plane.URL(), links})
	}

	if len(links) == 0 {
		c.Notef("no links; fleet install and fleet host link create them")
		return nil
	}

	if err := linkGrid(links, time.Now()).Write(termtable.ScreenOf(c.Call)); err != nil {
		return err
	}

	for _, l := range links {
		if l.LastResult == "host_key_changed" {
			c.Notef("hint: the host key of %s changed; to see and pin the new key:\n      fleet trust %s",
				l.MachineName, command.Quote(append([]string{l.Host}, l.SSHArgs...)...))
		}
	}

	return nil
}

func linkGrid(links []localstate.Link, now time.Time) *termtable.Grid {
	g := &termtable.Grid{Header: []string{"NAME", "HOST", "LAST", "WHEN", "MACHINE"}, TruncatableColumns: []int{0, 1, 4}}
	for _, l := range links {
		when := "-"
		shade := termtable.Bad
		if at, err := time.Parse(time.RFC3339Nano, string(l.LastResultAt)); err == nil {
			when = printable.Age(now.Sub(at))
		}
		if l.LastResult == "ok" || l.LastResult == "" {
			shade = termtable.Good
		}
		if l.UsesSudo() {
			l.Host += " (sudo)"
		}

		g.Add(termtable.Cell{Text: l.MachineName}, termtable.Cell{Text: l.Host},
			termtable.Cell{Text: l.LastResult, Shade: shade}, termtable.Cell{Text: when}, termtable.Cell{Text: l.MachineID})
	}

	return g
}
