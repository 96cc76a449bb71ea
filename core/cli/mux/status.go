package mux

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

func statusCommand() *command.Command {
	return &command.Command{
		Name:      "status",
		Summary:   "show the shared connections",
		Flags:     command.ListFlags(),
		MuxPolicy: command.MuxPolicy{CommitPoint: command.CommitOnOutput},
		Run:       factory.AdaptRun(runStatus),
	}
}

func runStatus(ctx context.Context, c *factory.Call) error {
	muxes, err := askMuxes(ctx, c, mux.OpStatus)
	if err != nil {
		return err
	}
	return printMuxStatus(c.Call, muxes...)
}

func printMuxStatus(c *command.Call, muxes ...*wire.MuxStatus) error {
	m := mux.MergeStatuses(muxes)
	if c.WantsJSON() {
		return command.PrintJSONList(c, m, m.Connections)
	}

	if !m.Running {
		c.Notef("no shared connections")
		return nil
	}

	for _, each := range muxes {
		owner := ""
		if each.ForScripts {
			owner = ", for a script"
		}
		c.Notef("process %d, fleet %s, since %s%s", each.PID, each.Version, each.RunningSince.Local().Format(time.DateTime), owner)
	}
	if len(m.Connections) == 0 {
		c.Notef("no open connections")
		return nil
	}

	if err := muxGrid(m, time.Now()).Write(termtable.ScreenOf(c)); err != nil {
		return err
	}

	for _, w := range m.Connections {
		for _, u := range w.AgentUpdates {
			c.Notef("%s: %s", u.MachineID, printable.Verbatim(describeUpdate(u))) // the machine may belong to any plane
		}
	}

	return nil
}

// describeUpdate describes the state of an automatic update.
func describeUpdate(u wire.MuxAgentUpdate) string {
	description := map[string]string{
		wire.UpdateAvailable: "runs %s; fleet update installs %s",
		wire.UpdateDeferred:  "the update from %s to %s is deferred",
		wire.UpdateRunning:   "is being updated from %s%.0s",
		wire.UpdateDone:      "was updated from %s to %s",
		wire.UpdateExcluded:  "runs %s; the update to %s failed or was rolled back; use fleet update or fleet install to retry it",
		wire.UpdateSkipped:   "is not updated from %s to %s automatically",
		wire.UpdateFailed:    "cannot be updated from %s to %s",
	}[u.State]
	if description == "" {
		return u.State
	}

	text := fmt.Sprintf(description, u.FromVersion, u.ToVersion)
	wasNotApplied := u.State == wire.UpdateFailed || u.State == wire.UpdateDeferred || u.State == wire.UpdateSkipped
	if u.Detail != "" && wasNotApplied {
		text += ": " + u.Detail
	}

	return text
}

func muxGrid(m *wire.MuxStatus, now time.Time) *termtable.Grid {
	g := &termtable.Grid{Header: []string{"HOST", "DESTINATION", "STATE", "FOR", "CLIENTS", "ERROR"}, TruncatableColumns: []int{0, 1, 5}}
	for _, w := range m.Connections {
		shade := map[string]termtable.Shade{wire.MuxConnected: termtable.Good, wire.MuxReconnecting: termtable.Warning, wire.MuxDown: termtable.Bad}[w.State]
		g.Add(termtable.Cell{Text: w.TypedHost}, termtable.Cell{Text: w.ResolvedDestination},
			termtable.Cell{Text: w.State, Shade: shade}, termtable.Cell{Text: printable.Age(now.Sub(w.StateSince.Time))},
			termtable.Cell{Text: strconv.Itoa(w.Clients)}, termtable.Cell{Text: w.Error})
	}
	return g
}
