package team

import (
	"slices"
	"time"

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
	AskWhichTheft              // the user may mean keys that are already removed, or a theft of the member's other keys
)

// TheftResponse is the result of ChooseResponse.
type TheftResponse struct {
	Kind ResponseKind
	// Incident is the earlier run. It is nil for PlanNewTheft, and for AskWhichTheft if only the member list shows a removal.
	Incident *Incident
	// For AskWhichTheft, FormerKey is a key that is already removed, and OtherKeys are those that the member has now.
	FormerKey string
	OtherKeys []string
}

// ChooseResponse decides whether a run continues an earlier one. The server's records count first, because another administrator may
// have begun.
func ChooseResponse(f TheftFacts) TheftResponse {
	r := f.findCovering()
	if r == nil {
		return f.respondWithoutRecord()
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

// respondWithoutRecord handles keys that no record covers. If the time precedes the end of an earlier run for the same member, this may
// be a repeat of that run, which must not remove the new laptop. A colleague's run leaves no record here, so any removal of the member's
// keys counts too.
func (f TheftFacts) respondWithoutRecord() TheftResponse {
	var otherKeys []string
	for _, key := range f.Removal.keysToRemove(f.Team) {
		if _, held := f.Team.KeyHolder(key); held.AddedWithFingerprint == "" { // the others leave with the key that added them
			otherKeys = append(otherKeys, key)
		}
	}

	response := TheftResponse{Kind: PlanNewTheft}
	if f.Removal.Fingerprint != "" || len(otherKeys) == 0 {
		return response
	}

	latest := f.Removal.StolenAt
	for _, r := range slices.Concat(f.OnServer, f.onlyLocal()) {
		if r.Theft == nil || r.Theft.Member != f.Removal.MemberName || len(r.Theft.Keys) == 0 {
			continue
		}
		if end := r.end(f.Team); !end.Before(latest) {
			latest = end
			response = TheftResponse{Kind: AskWhichTheft, Incident: r, FormerKey: r.Theft.Keys[0], OtherKeys: otherKeys}
		}
	}
	if response.Kind == AskWhichTheft {
		return response
	}

	for _, former := range f.Team.MemberList.FormerKeys {
		if former.MemberName == f.Removal.MemberName && !former.RemovedAt.Before(latest) {
			latest = former.RemovedAt
			response = TheftResponse{Kind: AskWhichTheft, FormerKey: former.Fingerprint, OtherKeys: otherKeys}
		}
	}
	return response
}

// end returns when the response to a theft finished. Without that time, the removal of its keys stands in for it.
func (i *Incident) end(v *teamdir.View) time.Time {
	end := i.FinishedAt
	for _, former := range v.MemberList.FormerKeys {
		if slices.Contains(i.Theft.Keys, former.Fingerprint) && former.RemovedAt.After(end) {
			end = former.RemovedAt
		}
	}
	return end
}

// onlyLocal leaves out the copies of the server's records, which may be outdated.
func (f TheftFacts) onlyLocal() []*Incident {
	return slices.DeleteFunc(slices.Clone(f.Local), func(local *Incident) bool {
		return slices.ContainsFunc(f.OnServer, func(r *Incident) bool { return r.ID == local.ID })
	})
}

// findCovering returns the record that covers the removal, or nil. In each place, an unfinished one comes first.
func (f TheftFacts) findCovering() *Incident {
	for _, records := range [][]*Incident{f.OnServer, f.onlyLocal()} {
		covering := slices.DeleteFunc(slices.Clone(records), func(r *Incident) bool { return !f.isCoveredBy(r) })
		if len(covering) > 0 {
			unfinished := slices.IndexFunc(covering, func(r *Incident) bool { return !r.IsFinished })
			return covering[max(unfinished, 0)]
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
