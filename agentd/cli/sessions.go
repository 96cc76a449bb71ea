package cli

import (
	"context"
	"fmt"
	"strconv"
	"text/tabwriter"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/text/printable"
)

func sessionsCommand() *command.Command {
	return &command.Command{Name: "sessions", Summary: "list running and finished sessions and orders",
		Help:  "Use agentd output to print an order's output. Orders still waiting at the plane are not listed.",
		Flags: command.JSONFlags(false), Run: withDirs(runSessions)}
}

func runSessions(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	agent, err := newAuthorizedClient(ctx, d.Runtime)
	if err != nil {
		return err
	}

	var list wire.Sessions
	err = agent.call(ctx, "GET", wire.PathSessions, nil, &list)
	return c.PrintResult(list, err, func() error {
		if len(list.Sessions) == 0 {
			c.Notef("no sessions")
			return nil
		}

		table := tabwriter.NewWriter(c.Stdout.Raw(), 0, 0, 2, ' ', 0)
		fmt.Fprintln(table, "SESSION\tORDER\tSTARTED\tSTATE\tEXIT\tCOMMAND")
		for _, s := range list.Sessions {
			exit := ""
			if s.Exit != nil {
				exit = strconv.Itoa(s.Exit.Code)
			}
			started := s.StartedAt.Local().Format(time.DateTime)
			fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\n",
				s.ID, dashIfEmpty(printable.Line(s.OrderID)), started, s.State, dashIfEmpty(exit), printable.Line(s.Argv0))
		}

		return table.Flush()
	})
}
