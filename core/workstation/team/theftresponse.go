package team

import (
	"slices"

	"fleet.example/fleet/core/workstation/teamdir"
)

// TheftFacts is what a run of fleet team stolen knows before it changes anything.
type TheftFacts struct {
	Team    *teamdir.View
	Removal Removal // as the user has typed it
	// Local and OnServer are the records of earlier runs.
	Local, OnServer []*Incident
	// HasServer is true with --server. CanReplaceKeys is true if fleet can replace that server's keys now.
	HasServer, CanReplaceKeys bool
}

// ResponseKind says what a run does about a theft.
type ResponseKind int

// Values of ResponseKind.
const (
	PlanNewTheft  ResponseKind = iota
	ContinueTheft              // or repeat a finished run
	PlanServer                 // the theft is known, but the user has not agreed to replace this server's keys yet
	NeedServer                 // the run cannot continue without --server
)

// TheftResponse is the result of ChooseResponse.
type TheftResponse struct {
	Kind     ResponseKind
	Incident *Incident // the earlier run, unless Kind is PlanNewTheft
}

// ChooseResponse decides whether a run continues an earlier one. The server's records count first, because another administrator may
// have begun.
func ChooseResponse(f TheftFacts) TheftResponse {
	r := f.findCovering()
	if r == nil {
		return TheftResponse{Kind: PlanNewTheft}
	}

	isOnServer := slices.Contains(f.OnServer, r)
	kind := ContinueTheft
	switch {
	case isOnServer && r.Old == nil && f.CanReplaceKeys: // a service was down at first
		kind = PlanServer
	case isOnServer:
	case f.HasServer:
		kind = PlanServer
	case r.Old != nil && !r.IsFinished:
		kind = NeedServer
	}
	return TheftResponse{Kind: kind, Incident: r}
}

// findCovering returns the record that covers the removal, or nil.
func (f TheftFacts) findCovering() *Incident {
	for _, r := range slices.Concat(f.OnServer, f.Local) {
		if f.isCoveredBy(r) {
			return r
		}
	}
	return nil
}

// isCoveredBy reports whether a record covers the removal. It covers only the keys that it names, unless it is unfinished: the member
// may then have been added again.
func (f TheftFacts) isCoveredBy(record *Incident) bool {
	r := f.Removal
	if record.Theft == nil || record.Theft.Member != r.MemberName {
		return false
	}

	isNew := func(key string) bool { return !slices.Contains(record.Theft.Keys, key) }
	if r.Fingerprint != "" {
		return !isNew(r.Fingerprint)
	}
	return !record.IsFinished || !slices.ContainsFunc(append(r.keysToRemove(f.Team), r.AlreadyRemovedKeys(f.Team)...), isNew)
}
