package session

import (
	"context"
	"errors"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

// Meeting says to which meeting a session belongs. The meeting itself is a session too, but does not count as running.
type Meeting struct {
	Session string `json:"session"` // the session that holds the meeting
	Signer  string `json:"signer"`  // the fingerprint of the key that has asked for it
	Person  string `json:"person"`  // see wire.Session.Person
}

type meetingKey struct{}

// InMeeting returns a context with which Create starts sessions of the meeting that the session `id` holds. If id is "",
// they belong to no meeting.
func InMeeting(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, meetingKey{}, id)
}

// MeetingOf returns the ID that InMeeting has stored, or "".
func MeetingOf(ctx context.Context) string {
	id, _ := ctx.Value(meetingKey{}).(string)
	return id
}

// meetingFor returns the meeting of a new session, or nil.
func (m *Manager) meetingFor(ctx context.Context, o Order) (*Meeting, error) {
	id := MeetingOf(ctx)
	if id == "" {
		return o.Meeting, nil
	}
	r, err := m.load(id)
	if err != nil || !r.holdsMeeting() || m.Finished(id) {
		return nil, &RequestError{"the relayed connection was closed"}
	}
	return r.Meeting, nil
}

func (r *record) holdsMeeting() bool { return r.Meeting != nil && r.Meeting.Session == r.ID }

// EndUntrusted ends, in the background, the sessions that were started over a meeting that a person has cancelled, or whose
// signer is not trusted any more. The meeting may have ended long ago. An open one first ends by itself, so that its
// person learns why; call EndUntrusted again then.
func (m *Manager) EndUntrusted(trusted func(signer string) bool) {
	m.background.Go(func() {
		ids, _ := m.ids() // runningOrders reports an error
		for _, id := range ids {
			if stateOf(m.dirOf(id)) == shim.Gone {
				continue
			}
			r, err := m.load(id)
			if err != nil || r.Meeting == nil || !m.Finished(r.Meeting.Session) {
				continue
			}
			if shim.Marked(m.dirOf(r.Meeting.Session), shim.StopFile) || !trusted(r.Meeting.Signer) {
				m.hangUp(r)
			}
		}
	})
}

// hangUp terminates a session. It sends SIGHUP too, because an interactive shell ignores SIGTERM.
func (m *Manager) hangUp(r *record) {
	ctx := context.Background() // each request has its own deadline
	if err := m.Terminate(ctx, r.ID); err != nil && !errors.Is(err, ErrNotFound) {
		m.Log.Warn("cannot end the session of a meeting", "session", r.ID, "error", err)
		return
	}
	m.cutOff(ctx, r, wire.OrderStopped, "HUP") // the session may have ended already
}
