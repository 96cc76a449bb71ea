package session

import (
	"bytes"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

// If fleet remembered every session, a machine could fill the memory of the workstation.
func TestWatchForgetsSessionsThatLeftTheList(t *testing.T) {
	var out bytes.Buffer
	print := newChangePrinter(&command.Call{Stdout: command.NewText(&out)}, lookup.Machine{}, false)
	one := &wire.Sessions{Sessions: []wire.Session{{ID: "s_1"}}}
	for _, list := range []*wire.Sessions{one, one, {}, one} {
		if err := print(list); err != nil {
			t.Fatal(err)
		}
	}
	if n := strings.Count(out.String(), "s_1"); n != 2 {
		t.Errorf("the session was printed %d times, want 2:\n%s", n, &out)
	}
}
