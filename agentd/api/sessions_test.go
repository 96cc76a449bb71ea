package api

import (
	"encoding/json"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

type drainingAgent struct{ *fakeAgent }

func (drainingAgent) Draining() bool { return true }

func TestDrainRefusesOnlyNewSessions(t *testing.T) { // R30
	a := newScopeTest(t)
	a.s.Agent = drainingAgent{new(fakeAgent)}
	for id, refused := range map[string]bool{wire.NewSessionID(): true, a.sessionOf["mine"]: false} {
		body, _ := json.Marshal(wire.SessionRequest{ID: id, Argv: []string{"true"}})
		w := a.ask(a.all, "POST", wire.PathSessions, string(body))
		if strings.Contains(w.Body.String(), wire.CodeDraining) != refused {
			t.Errorf("got status %d, %s; want refused = %t", w.Code, w.Body, refused)
		}
	}
}
