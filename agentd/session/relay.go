package session

import (
	"context"
	"errors"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

// Relay says to which relay a session belongs. The relay itself is a session too, but does not count as running.
type Relay struct {
	Session string `json:"session"` // the session that holds the relay
	Signer  string `json:"signer"`  // the fingerprint of the key that has asked for it
	Person  string `json:"person"`  // see wire.Session.Person
}

type relayKey struct{}

// WithRelay returns a context with which Create starts sessions of the relay that the session `id` holds. If id is "",
// they belong to no relay.
func WithRelay(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, relayKey{}, id)
}

// RelayOf returns the ID that WithRelay has stored, or "".
func RelayOf(ctx context.Context) string {
	id, _ := ctx.Value(relayKey{}).(string)
	return id
}

// relayFor returns the relay of a new session, or nil.
func (m *Manager) relayFor(ctx context.Context, o Order) (*Relay, error) {
	id := RelayOf(ctx)
	if id == "" {
		return o.Relay, nil
	}
	r, err := m.load(id)
	if err != nil || !r.holdsRelay() || m.IsOutputComplete(id) {
		return nil, &RequestError{"the relayed connection was closed"}
	}
	return r.Relay, nil
}

func (r *record) holdsRelay() bool { return r.Relay != nil && r.Relay.Session == r.ID }

// EndUntrusted ends, in the background, the sessions that were started over a relay that a person has cancelled, or whose
// signer is not trusted any more. The relay may have ended long ago. An open one first ends by itself, so that its
// person learns why; call EndUntrusted again then.
func (m *Manager) EndUntrusted(trusted func(signer string) bool) {
	m.background.Go(func() {
		ids, _ := m.ids() // runningOrders reports an error
		for _, id := range ids {
			if stateOf(m.dirOf(id)) == shim.StateGone {
				continue
			}
			r, err := m.load(id)
			if err != nil || r.Relay == nil || !m.IsOutputComplete(r.Relay.Session) {
				continue
			}
			if shim.HasMarker(m.dirOf(r.Relay.Session), shim.StopFile) || !trusted(r.Relay.Signer) {
				m.terminateWithHangUp(r)
			}
		}
	})
}

// terminateWithHangUp terminates a session. It sends SIGHUP too, because an interactive shell ignores SIGTERM.
func (m *Manager) terminateWithHangUp(r *record) {
	ctx := context.Background() // each request has its own deadline
	if err := m.Terminate(ctx, r.ID); err != nil && !errors.Is(err, ErrNotFound) {
		m.Log.Warn("cannot end the session of a meeting", "session", r.ID, "error", err)
		return
	}
	m.cutOff(ctx, r, wire.OrderStopped, "HUP") // the session may have ended already
}
