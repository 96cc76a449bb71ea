//go:build integration

package e2e

import (
	"encoding/json"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOrderNamesShellThatHoldsIt(t *testing.T) {
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "db")
	w.must("fleet", "wait", "db", "--for", "ready", "--timeout", longTimeout)
	shell := w.atTerminal("shell", "db")
	w.screen(&shell.screen, "$ ")
	w.must("fleet", "run", "db", "--id", "patch", "--detach", "--alone", "--", "true")
	w.showsSoon("fleet sessions db --running", "order", "show", "patch")

	var running wire.Sessions
	if err := json.Unmarshal([]byte(w.must("fleet", "sessions", "db", "--running", "--json")), &running); err != nil || len(running.Sessions) != 1 {
		t.Fatalf("got %+v: %v", running, err)
	}
	id := running.Sessions[0].ID
	w.shows("the session is still running", "kill", "db", id, "--signal", "TERM")
	w.must("fleet", "kill", "db", id)
	w.must("fleet", "order", "wait", "patch", "--timeout", longTimeout)
}
