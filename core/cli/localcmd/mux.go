package localcmd

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
)

func muxCommand() *command.Command {
	return &command.Command{Name: "mux", Summary: "manage shared SSH connections",
		Help: "A command that connects to a machine from a terminal starts a background process. That process keeps the SSH " +
			"connection for the next commands, and ends after ten idle minutes. Without a terminal, for example under cron, a " +
			"command uses that process if it is running, but does not start it. --no-mux turns sharing off for one command. The process also " +
			"updates machines; see fleet help update.",
		Sub: []*command.Command{
			{Name: "start", Summary: "start the process that shares connections", Flags: command.JSONFlags(false), Run: muxStart},
			{Name: "status", Mux: command.Mux{Begins: command.BeginsWithOutput},
				Summary: "show the shared connections", Flags: command.JSONFlags(false), Run: muxStatus},
			{Name: "stop", Summary: "close all shared connections", Flags: command.JSONFlags(false), Run: muxStop},
		}}
}

func muxStart(ctx context.Context, c *command.Call) error {
	o, err := mux.OptionsOf(c)
	if err != nil {
		return err
	}
	o.Private, o.MayStart = false, true
	s, err := mux.Open(ctx, o)
	if err != nil {
		return err
	}
	a, err := s.Call(ctx, mux.Hello{Op: mux.OpStatus})
	if err != nil {
		return err
	}
	return showMux(c, a.Mux)
}

// onMux sends a request to the process that shares SSH connections. If none is running, onMux returns a status
// with Running set to false.
func onMux(ctx context.Context, c *command.Call, op string) (*wire.Mux, error) {
	none := &wire.Mux{Schema: wire.SchemaMux, Connections: []wire.MuxConnection{}}
	o, err := mux.OptionsOf(c)
	if err != nil {
		return nil, err
	}
	s, err := mux.Running(ctx, o)
	if s == nil || err != nil {
		return none, err
	}
	// Use AskAsIs, because Call would replace a server that runs an older version.
	a, err := s.AskAsIs(ctx, mux.Hello{Op: op})
	if err != nil {
		return nil, err
	}
	return a.Mux, nil
}

func muxStatus(ctx context.Context, c *command.Call) error {
	m, err := onMux(ctx, c, mux.OpStatus)
	if err != nil {
		return err
	}
	return showMux(c, m)
}

func muxStop(ctx context.Context, c *command.Call) error {
	m, err := onMux(ctx, c, mux.OpStop)
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		m.Running, m.Connections = false, []wire.MuxConnection{}
		return c.Print(m)
	}
	switch clients := attachedTo(m); {
	case !m.Running:
		c.Notef("no shared connections")
	case clients > 0:
		c.Notef("stopped; %s again automatically", view.Count(clients, "client connects", "clients connect"))
	default:
		c.Notef("stopped")
	}
	return nil
}

func attachedTo(m *wire.Mux) (clients int) {
	for _, w := range m.Connections {
		clients += w.Clients
	}
	return clients
}

func showMux(c *command.Call, m *wire.Mux) error {
	if c.WantsJSON() {
		return c.Print(m)
	}
	if !m.Running {
		c.Notef("no shared connections")
		return nil
	}
	c.Notef("process %d, fleet %s, since %s", m.PID, m.Version, m.Since.Local().Format(time.DateTime))
	if len(m.Connections) == 0 {
		c.Notef("no open connections")
		return nil
	}
	if err := MuxGrid(m, time.Now()).Write(view.ScreenOf(c)); err != nil {
		return err
	}
	for _, w := range m.Connections {
		for _, u := range w.Updates {
			c.Notef("%s: %s", u.Machine, updateWords(u))
		}
	}
	return nil
}

// updateWords describes the state of an automatic update.
func updateWords(u wire.MuxUpdate) string {
	words := map[string]string{
		wire.UpdateAvailable: "runs %s; fleet update installs %s",
		wire.UpdateDeferred:  "the update from %s to %s is deferred",
		wire.UpdateRunning:   "is being updated from %s%.0s",
		wire.UpdateDone:      "was updated from %s to %s",
		wire.UpdateHeld:      "runs %s; the update to %s failed or was rolled back; use fleet update or fleet install to retry it",
		wire.UpdateFailed:    "cannot be updated from %s to %s",
	}[u.State]
	if words == "" {
		return u.State
	}
	text := fmt.Sprintf(words, u.From, u.To)
	if u.Detail != "" && (u.State == wire.UpdateFailed || u.State == wire.UpdateDeferred) {
		text += ": " + u.Detail
	}
	return text
}

func MuxGrid(m *wire.Mux, now time.Time) *view.Grid {
	g := &view.Grid{Head: []string{"HOST", "DESTINATION", "STATE", "FOR", "CLIENTS", "ERROR"}, Flex: []int{0, 1, 5}}
	for _, w := range m.Connections {
		sh := map[string]view.Shade{wire.MuxConnected: view.Good, wire.MuxReconnecting: view.Warning, wire.MuxDown: view.Bad}[w.State]
		g.Add(view.Cell{Text: w.Host}, view.Cell{Text: w.Destination}, view.Cell{Text: w.State, Shade: sh}, view.Cell{Text: printable.Age(now.Sub(w.Since.Time))},
			view.Cell{Text: strconv.Itoa(w.Clients)}, view.Cell{Text: w.Error})
	}
	return g
}
