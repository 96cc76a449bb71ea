package agentcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

func sessionsCommand(via reach.Reach) *command.Command {
	spec := fanout.Spec{Does: "list its sessions", Linked: true}
	return &command.Command{Name: "sessions", Mux: command.Mux{Begins: command.BeginsWithOutput, Only: func(c *command.Call) bool { return len(c.Args) > 0 && !c.Bool("watch") }},
		Args: "MACHINE|SELECTOR", Summary: "list the running and ended sessions of a machine", Max: 1,
		Help: `COMMAND has the arguments too, except for orders. A terminal shows as much as fits; a pipe
and --json get the whole command.

With several machines, --json prints one result for each machine, with its sessions in the field
document. --jsonl prints the sessions of a machine, one per line, and then its result.`,
		Flags: append(append(command.JSONFlags(true),
			command.Bool(nil, "running", "leave out the sessions that have ended"),
			command.Bool(nil, "watch", "keep running and print changes")), spec.Flags()...),
		Run: func(ctx context.Context, c *command.Call) error {
			sel, err := spec.Parse(c)
			if err != nil {
				return err
			}
			if c.Bool("watch") && c.JSON {
				return fault.Usagef("--watch does not end, so it cannot print one JSON document").WithHint("use --jsonl")
			}
			machines, err := sel.Machines(ctx, c, via.Find)
			if err == nil && sel.Many() && c.Bool("watch") {
				err = reach.CheckAllAtOnce(c, "sessions --watch", machines)
			}
			if err != nil {
				return err
			}
			return sel.Each(ctx, c, machines, reach.PerAgent(via, sessions), func(done []fanout.Done) error { return printSessions(c, done, true) })
		}}
}

func sessions(ctx context.Context, o *fanout.One, t reach.Target, a *agentclient.Client) (fanout.Outcome, error) {
	if o.Bool("watch") {
		return fanout.Outcome{Printed: true}, a.WatchSessions(ctx, view.WatchInterval, reach.ConnectionNotes(o.Call, t), changes(o.Call))
	}
	list, err := a.Sessions(ctx)
	if err != nil {
		return fanout.Outcome{}, err
	}
	if o.Bool("running") {
		list.Sessions = slices.DeleteFunc(list.Sessions, sessionEnded)
	}
	if o.JSONLines {
		for _, s := range list.Sessions {
			s.Schema = wire.SchemaSession
			if err := o.Print(s); err != nil {
				return fanout.Outcome{}, err
			}
		}
		return fanout.Outcome{Printed: true}, nil
	}
	what := fanout.Outcome{Document: list}
	what.Show = func(c *command.Call) error {
		return printSessions(c, []fanout.Done{{Machine: o.Machine, Outcome: what}}, false)
	}
	return what, nil
}

// printSessions prints a table with the sessions of one or many machines.
func printSessions(c *command.Call, done []fanout.Done, many bool) error {
	g := &view.Grid{Head: []string{"SESSION", "STATE", "EXIT", "UP", "CLIENTS", "WORKSPACE", "COMMAND"}, Flex: []int{5, 6}}
	if many {
		g.Head, g.Flex = append([]string{"NAME"}, g.Head...), []int{0, 6, 7}
	}
	for _, d := range done {
		list, ok := d.Document.(*wire.Sessions)
		if !ok {
			continue
		}
		for _, s := range list.Sessions {
			row := view.Words(sessionWords(s)...)
			if many {
				row = append(view.Words(d.Label()), row...)
			}
			g.Add(row...)
		}
	}
	if len(g.Rows) == 0 {
		c.Notef("no sessions")
		return nil
	}
	return g.Write(view.ScreenOf(c))
}

func sessionEnded(s wire.Session) bool {
	return s.State == wire.SessionExited || s.State == wire.SessionGone
}

func sessionWords(s wire.Session) []string {
	exit := "-"
	if s.Exit != nil {
		exit = fmt.Sprint(s.Exit.Code)
		if s.Exit.Signal != "" {
			exit = "SIG" + s.Exit.Signal
		}
	}
	up := (time.Duration(s.UptimeS) * time.Second).String()
	text := view.Fit(s.Argv0, 28)
	if len(s.Argv) > 0 {
		text = command.Quote(s.Argv...)
	}
	if s.ArgvCut {
		text += "…"
	}
	if s.Order != "" {
		text += " (order " + s.Order + ")"
	}
	return []string{s.ID, s.State, exit, up, fmt.Sprint(s.Clients), cmp.Or(s.Workspace, "-"), text}
}

// changes returns a function that prints each session that has changed. The comparison ignores the uptime.
func changes(c *command.Call) func(*wire.Sessions) error {
	shown := map[string]string{} // the state of each session in the last list, by session ID
	return func(list *wire.Sessions) error {
		before := shown
		shown = make(map[string]string, len(list.Sessions))
		for _, s := range list.Sessions {
			if c.Bool("running") && sessionEnded(s) && before[s.ID] == "" { // skip ended sessions, unless they were printed while running
				continue
			}
			still := s
			still.UptimeS, still.Exit = 0, nil // Exit is a pointer, so compare its value separately
			now := fmt.Sprintf("%+v %+v", still, s.Exit)
			shown[s.ID] = now
			if before[s.ID] == now {
				continue
			}
			if c.WantsJSON() {
				s.Schema = wire.SchemaSession
				if err := c.Print(s); err != nil {
					return err
				}
			} else if _, err := c.Stdout.Println(strings.Join(sessionWords(s), "  ")); err != nil {
				return err
			}
		}
		return nil
	}
}
