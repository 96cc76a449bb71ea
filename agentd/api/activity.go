package api

import (
	"net/http"
	"os"
	"time"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/core/protocol/wire"
)

// maxTargetBytes limits a path or port in the activity record, in bytes.
const maxTargetBytes = 4 << 10

// actorForNewToken returns the person for a new token. A relay and the gateway set their headers themselves, and override what the
// client has stated. Only root can state that a name comes from sudo.
func (s *Server) actorForNewToken(r *http.Request, stated wire.Actor) wire.Actor {
	if relay := r.Header.Get(wire.HeaderRelay); relay != "" {
		by, _ := s.Sessions.StartedBy(relay)
		return by
	}

	if user := r.Header.Get(wire.HeaderSudoUser); user != "" {
		stated = wire.Actor{Name: user, NameSource: wire.SourceSudo}
	}

	switch {
	case stated.Name == "":
		return wire.Actor{}
	case stated.NameSource == wire.SourceSudo && os.Geteuid() == 0:
		return wire.Actor{Name: stated.Name, NameSource: wire.SourceSudo}
	}

	return wire.Actor{Name: stated.Name, NameSource: wire.SourceClaimed}
}

// newActivity describes an activity that is not a session.
func newActivity(kind, verb, target string) wire.Activity {
	return wire.Activity{Kind: kind, Argv: []string{verb, target[:min(len(target), maxTargetBytes)]}, ArgvCut: len(target) > maxTargetBytes}
}

// recordActivity records an operation with its result.
func (s *Server) recordActivity(r *http.Request, a wire.Activity, err error) {
	a.Result = activitylog.ResultText(err == nil)
	s.Sessions.Activity.Add(r.Context(), a)
}

// recordUnlessRecent is like recordActivity, for an operation that clients repeat by themselves.
func (s *Server) recordUnlessRecent(r *http.Request, a wire.Activity, err error) {
	a.Result = activitylog.ResultText(err == nil)
	s.Sessions.Activity.AddUnlessRecent(r.Context(), a)
}

// recordOtherUserAttach records that a person can now type into another person's session.
func (s *Server) recordOtherUserAttach(r *http.Request, id string) {
	if by, isOrder := s.Sessions.StartedBy(id); !isOrder && by != activitylog.ActorOf(r.Context()) {
		s.recordUnlessRecent(r, wire.Activity{SessionOrCopyID: id, Kind: wire.ActivityAttach}, nil)
	}
}

func (s *Server) listActivity(w http.ResponseWriter, r *http.Request) error {
	since, err := time.Parse(time.RFC3339, r.URL.Query().Get("since"))
	if err != nil {
		return newStatusError(http.StatusBadRequest, wire.CodeBadRequest, "since must be an RFC 3339 timestamp")
	}
	s.Sessions.LogMissingEndActivity()
	w.Header().Set("Content-Type", "application/jsonl")
	return s.Sessions.Activity.WriteSince(w, since) // after the first line, the client finds the error as the last one
}
