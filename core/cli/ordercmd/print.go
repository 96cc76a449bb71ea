package ordercmd

import (
	"fmt"
	"strings"

	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/wire"
)

// orderName returns MACHINE/ID.
func orderName(o wire.OrderRecord) string {
	return view.MachineName(o.MachineName, o.Machine) + "/" + o.ID
}

func printOrder(c *command.Call, o wire.OrderRecord) error {
	if c.WantsJSON() {
		o.Schema = wire.SchemaOrder
		return c.Print(o)
	}
	w, flush := c.Stdout.Buffered()
	row := func(k, format string, args ...any) { w.Printf("%-10s %s\n", k+":", fmt.Sprintf(format, args...)) }
	row("id", "%s", o.ID)
	row("machine", "%s", strings.TrimSpace(o.MachineName+"  "+o.Machine))
	row("state", "%s", orderState(o))
	if o.Exit != nil {
		row("exit", "%d", *o.Exit)
	}
	switch {
	case o.ArgvCut:
		row("command", "%s…", commandLine(o.Argv))
	case len(o.Argv) > 0:
		row("command", "%s", commandLine(o.Argv))
	}
	row("submitted", "%s by %s", o.SubmittedAt, o.Submitter)
	for _, t := range []struct {
		name string
		at   *wire.Time
	}{{"claimed", o.ClaimedAt}, {"started", o.StartedAt}, {"ended", o.EndedAt}} {
		if t.at != nil {
			row(t.name, "%s", t.at)
		}
	}
	if o.State == wire.OrderWaiting {
		row("expires", "%s", o.ExpiresAt)
	}
	if o.Alone {
		row("alone", "nothing else runs at the same time")
	}
	row("size", "%d bytes", o.SizeBytes)
	return flush()
}

// orderState describes an order's state, including what the order is waiting for or why it ended.
func orderState(o wire.OrderRecord) string {
	var why []string
	switch {
	case o.Silent:
		return o.State + ", machine silent"
	case o.State == wire.OrderWaiting:
		why = o.WaitsFor
	case o.Code != "":
		why = []string{o.Code}
	}
	if len(why) == 0 {
		return o.State
	}
	return o.State + " (" + strings.Join(why, ", ") + ")"
}

// commandLine joins argv into a shell-quoted command line.
func commandLine(argv []wire.Exact) string {
	words := make([]string, len(argv))
	for i, a := range argv {
		words[i] = string(a)
	}
	return command.Quote(words...)
}
