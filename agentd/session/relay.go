package session

import (
	"context"
	"errors"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

// Relay says to which relay a session belongs. The relay itself is a session too, but does not count as running.
type Relay struct {
	HolderSessionID   string `json:"session"` // the session that holds the relay
	SignerFingerprint string `json:"signer"`  // the fingerprint of the key that has asked for it
	Person            string `json:"person"`  // see wire.Session.RelayPerson
}

type relayKey struct{}

// WithRelaySessionID returns a context with which Create starts sessions of the relay that the session `id` holds. If id is "",
// they belong to no relay.
func WithRelaySessionID(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, relayKey{}, id)
}

// RelaySessionID returns the ID that WithRelaySessionID has stored, or "".
func RelaySessionID(ctx context.Context) string {
	id, _ := ctx.Value(relayKey{}).(string)
	return id
}

// relayFor returns the relay of a new session, or nil.
func (m *Manager) relayFor(ctx context.Context, o Order) (*Relay, error) {
	id := RelaySessionID(ctx)
	if id == "" {
		return o.Relay, nil
	}
	r, err := m.load(id)
	if err != nil || !r.isRelayProcess() || m.IsOutputComplete(id) {
		return nil, &RequestError{"the relayed connection was closed"}
	}
	return r.Relay, nil
}

func (r *record) isRelayProcess() bool { return r.Relay != nil && r.Relay.HolderSessionID == r.ID }

// EndRevokedRelaySessions ends, in the background, the sessions that were started over a relay that a person has cancelled,
// or whose signer is not trusted any more. The relay may have ended long ago. An open one first ends by itself, so that its
// person learns why; call EndRevokedRelaySessions again then.
func (m *Manager) EndRevokedRelaySessions(trusted func(signer string) bool) {
	m.background.Go(func() {
		ids, _ := m.ids() // runningOrders reports an error
		for _, id := range ids {
			if stateOf(m.dirOf(id)) == shim.StateGone {
				continue
			}
			r, err := m.load(id)
			if err != nil || r.Relay == nil || !m.IsOutputComplete(r.Relay.HolderSessionID) {
				continue
			}
			if shim.HasMarker(m.dirOf(r.Relay.HolderSessionID), shim.StopFile) || !trusted(r.Relay.SignerFingerprint) {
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
	m.recordCauseAndSignal(ctx, r, wire.OrderStopped, "HUP") // the session may have ended already
}
