package session

import (
	"cmp"
	"context"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/core/protocol/wire"
)

// A person has at most one running session with each name. Names keep colleagues on one account from mixing up their
// sessions. They are not access control: everybody can reach any session by its ID.

// callingUserName returns the person who makes a request. At a relay, that is the name of the person's login, as it is over SSH, so
// both paths find the same sessions.
func (m *Manager) callingUserName(ctx context.Context) string {
	name := activitylog.ActorOf(ctx).Name
	if r, err := m.load(RelaySessionID(ctx)); err == nil && r.Relay != nil {
		return cmp.Or(r.Relay.Person, name)
	}
	return name
}

func belongsTo(s *wire.Session, caller string) bool {
	return s.OrderID == "" && cmp.Or(s.RelayPerson, s.StartedBy.Name) == caller
}

// checkNameIsFree returns ErrNameTaken if a session of the caller has the name and may be running.
func (m *Manager) checkNameIsFree(ctx context.Context, name string) error {
	all, err := m.List(ctx)
	for _, s := range all {
		if s.OwnedByCaller && s.Name == name && !isEndedState(s.State) {
			return ErrNameTaken
		}
	}
	return err
}
