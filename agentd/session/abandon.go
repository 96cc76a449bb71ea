package session

import (
	"context"

	"fleet.example/fleet/agentd/shim"
)

// Abandon records that the reader of a session has closed its pipe. If the session is an unnamed foreground one, its output is
// deleted once it has ended. The error can wrap ErrNotFound or ErrHostStateUnknown.
func (m *Manager) Abandon(ctx context.Context, id string) error {
	if _, err := m.awaitStartAndLoad(ctx, id); err != nil {
		return err
	}

	if err := shim.CreateMarker(m.dirOf(id), shim.AbandonedFile); err != nil { // a full disk must not keep the command running
		m.Log.Warn("cannot record that a session is abandoned", "session", id, "error", err)
	}
	m.forgetIfAbandoned(id)
	return nil
}

func (m *Manager) forgetIfAbandoned(id string) {
	if err := shim.ForgetIfAbandoned(m.dirOf(id)); err != nil {
		m.Log.Warn("cannot delete the output of an abandoned session", "session", id, "error", err)
	}
}
