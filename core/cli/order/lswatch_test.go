package order

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

func TestWatchPrintsOnlyChangedOrders(t *testing.T) {
	on := func(machine, state string, exit *int) wire.OrderRecord {
		return wire.OrderRecord{ID: "backup", Machine: machine, MachineName: machine, State: state, Exit: exit}
	}
	web, db := on("web", wire.OrderRunning, nil), on("db", wire.OrderWaiting, nil)
	var out strings.Builder
	draw := newChangePrinter(&command.Call{Stdout: command.NewText(&out)})
	for i, step := range []struct {
		newestFirst []wire.OrderRecord
		want        string
	}{
		{[]wire.OrderRecord{db, web}, "web/backup  running\ndb/backup  waiting\n"},
		{[]wire.OrderRecord{db, web}, ""},
		{[]wire.OrderRecord{db, on("web", wire.OrderDone, new(3))}, "web/backup  done  3\n"},
	} {
		out.Reset()
		if err := draw(step.newestFirst); err != nil || out.String() != step.want {
			t.Errorf("step %d: got %q, %v; want %q", i, out.String(), err, step.want)
		}
	}
}
