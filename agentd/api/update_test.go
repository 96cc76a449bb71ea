package api

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

func TestWorkDefersUpdateButNotRollback(t *testing.T) { // R4
	for name, c := range map[string]struct{ session, workspace, rollback, deferred bool }{
		"idle":      {},
		"session":   {session: true, deferred: true},
		"workspace": {workspace: true, deferred: true},
		"rollback":  {session: true, rollback: true},
	} {
		a := newScopeTest(t)
		if c.session {
			// A session with saved phases counts as running without a session host.
			if err := os.MkdirAll(filepath.Join(a.s.Sessions.SessionsDir, a.sessionOf["mine"], shim.SavedConfigFile), 0o700); err != nil {
				t.Fatal(err)
			}
		}

		if c.workspace {
			_, leave, err := a.s.Workspaces.LockAndPrepare(t.Context(), "mine", nil, func() bool { return false })
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(leave)
		}

		body, _ := json.Marshal(wire.UpdateRequest{AllowBesideSessions: c.rollback})
		w := a.ask(a.all, "POST", wire.PathUpdate, string(body))
		if strings.Contains(w.Body.String(), wire.CodeDeferred) != c.deferred {
			t.Errorf("%s: got status %d, %s", name, w.Code, w.Body)
		}
	}
}
