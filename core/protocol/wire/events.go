package wire

import (
	"fmt"
	"slices"
)

// PathEvents returns what has happened to machines and to the plane (POST EventsRequest, answered with Events). It changes nothing.
const PathEvents = "/v1/events"

// SchemaEvents names Events.
const SchemaEvents = "fleet.events/v1"

// Values of Event.Kind. The first four are periods.
const (
	EventAbsent    = "absent" // from the last check-in until the return
	EventUnhealthy = "unhealthy"
	EventBlocked   = "blocked"
	EventPlaneDown = "plane_down"
	EventRelease   = "release" // the version of a release has changed
	EventAgent     = "agent"   // the version of the agent has changed
	EventPlugin    = "plugin"  // a vendor's plugin was added, replaced or removed
	// EventUpdateFailed means that a version of a release or of the agent has failed on the machine.
	EventUpdateFailed = "update_failed"
	EventDeleted      = "deleted" // the last event of a machine
)

// PathDeletedMachines lists the deleted machines that have events (GET, answered with DeletedMachines). The parameter "after"
// is the last ID of the previous page.
const PathDeletedMachines = PathEvents + "/deleted"

// DeletedMachines is a page of machines, sorted by ID.
type DeletedMachines struct {
	Machines []FormerMachine `json:"machines"`
	HasMore  bool            `json:"more"`
}

// FormerMachine describes a machine at the time of its deletion.
type FormerMachine struct {
	ID        string            `json:"id"`
	Name      string            `json:"name"`
	Owner     string            `json:"owner"`
	Labels    map[string]string `json:"labels,omitempty"`
	DeletedAt Time              `json:"deleted_at"`
	Replaced  *Replacement      `json:"replaced,omitempty"`
}

// EventsRequest selects the events that have not ended before Since.
type EventsRequest struct {
	MachineIDs []string `json:"machines"` // up to MaxPageSize IDs
	Since      Time     `json:"since"`
}

// Events has the events of some machines and of the plane, the earliest first.
type Events struct {
	Schema string `json:"schema"`
	// RecordedSince is when the plane began to record events, or null.
	RecordedSince *Time `json:"recorded_since"`
	// MachinesCovered counts the requested machines that the document covers, from the first one on. Ask again for the others.
	MachinesCovered int `json:"machines"`
	// DroppedUntil has, by machine ID, the end of the latest selected event that was dropped because of the limit for each machine.
	DroppedUntil map[string]Time `json:"dropped,omitempty"`
	Events       []Event         `json:"events"`
}

// Event is a change, or a period in one state.
type Event struct {
	At      Time   `json:"at"`
	Machine string `json:"machine"` // an ID; empty for EventPlaneDown
	Name    string `json:"name"`    // the machine's present or last name
	Kind    string `json:"kind"`
	Detail  string `json:"detail"`
	EndedAt *Time  `json:"ended_at"` // null for a change, and while a period lasts
	// DurationS is the length of a period so far, in seconds. It is null for a change.
	DurationS *int64 `json:"duration_s"`
	// MachineID and MachineName equal Machine and Name. Only fleet sets them (see MachineRef).
	MachineID   *string `json:"machine_id,omitempty"`
	MachineName *string `json:"machine_name,omitempty"`
}

// Ongoing reports whether the event is a period that has not ended.
func (e Event) Ongoing() bool { return e.DurationS != nil && e.EndedAt == nil }

// Duration returns the length of a period for people, such as "3h05m", or "" for a change.
func (e Event) Duration() string {
	const minute, hour, day = 60, 60 * 60, 24 * 60 * 60
	if e.DurationS == nil {
		return ""
	}

	switch s := *e.DurationS; {
	case s < hour:
		return fmt.Sprintf("%dm%02ds", s/minute, s%minute)
	case s < day:
		return fmt.Sprintf("%dh%02dm", s/hour, s%hour/minute)
	default:
		return fmt.Sprintf("%dd%02dh", s/day, s%day/hour)
	}
}

// SortByTime puts the earliest event first.
func (e *Events) SortByTime() {
	slices.SortStableFunc(e.Events, func(a, b Event) int { return a.At.Compare(b.At.Time) })
}
