package wire

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// PathEvents returns what has happened to machines and to the plane (POST EventsRequest, answered with Events). It changes nothing.
const PathEvents = "/v1/events"

// Schema names of Events, and of an Event on a line of its own.
const (
	SchemaEvents = "fleet.events/v1"
	SchemaEvent  = "fleet.event/v1"
)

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
	EventJoined       = "joined"  // the first check-in of a machine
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
	// CoverageByMachine has an entry, by machine ID, for each requested machine that the plane knows. It is absent in the
	// output of fleet events, and if the plane is too old to send it.
	CoverageByMachine map[string]EventCoverage `json:"coverage,omitzero"`
	Events            []Event                  `json:"events"` // the events, earliest first
}

// EventCoverage says for which time the plane knows whether a machine was online. Outside that time, a lack of events means
// nothing.
type EventCoverage struct {
	// JoinedAt is the time of the machine's first check-in, or of its admission if the plane did not record that check-in. It is
	// null if the machine never checked in.
	JoinedAt *Time `json:"joined_at"`
	// From is the time since which no event of the machine or of the plane is missing. It can be earlier than "joined_at". It is
	// null if the plane has not begun to record events.
	From *Time `json:"from"`
	// Until is the time of the machine's last check-in. During a recorded absence, it is the present or the time of the machine's
	// deletion. It is null if the machine never checked in.
	Until *Time `json:"until"`
	// AgentVersion is the version of the agent that the machine reported last. It is absent if unknown.
	AgentVersion string `json:"agent_version,omitempty"`
	// VersionByRelease has the versions that the machine reported last, by release name. It is absent if none are known.
	VersionByRelease map[string]string `json:"releases,omitempty"`
}

// Event is a change, or a period in one state.
type Event struct {
	// Schema is "fleet.event/v1" on a line of fleet events --jsonl. It is absent inside a list.
	Schema  string `json:"schema,omitempty"`
	At      Time   `json:"at"`      // when the change happened, or the period began
	Machine string `json:"machine"` // an ID; empty for EventPlaneDown
	Name    string `json:"name"`    // the machine's present or last name
	// Kind is what happened; absent, unhealthy, blocked and plane_down are periods, and the others are changes.
	Kind    string `json:"kind"`
	Detail  string `json:"detail"`   // more about the event, in words; can be empty
	EndedAt *Time  `json:"ended_at"` // null for a change, and while a period lasts
	// DurationS is the length of a period so far, in seconds. It is null for a change.
	DurationS *int64 `json:"duration_s"`
	// MachineID and MachineName equal Machine and Name. They are set only by fleet, not by the plane.
	MachineID   *string `json:"machine_id,omitempty"`
	MachineName *string `json:"machine_name,omitempty"`
}

// Ongoing reports whether the event is a period that has not ended.
func (e Event) Ongoing() bool { return e.DurationS != nil && e.EndedAt == nil }

// Duration returns the length of a period for people, such as "3h05m", or "" for a change.
func (e Event) Duration() string {
	if e.DurationS == nil {
		return ""
	}
	return FormatPeriod(*e.DurationS)
}

// End returns the end of a period, or how far an ongoing one has come. For a change, it returns the time of the change.
func (e Event) End() time.Time {
	if e.DurationS == nil {
		return e.At.Time
	}
	return time.Unix(e.At.Unix()+*e.DurationS, 0)
}

// FormatPeriod formats a number of seconds with two units, such as "3h05m".
func FormatPeriod(s int64) string {
	const minute, hour, day = 60, 60 * 60, 24 * 60 * 60
	switch {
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

// VersionChange is the content of an EventAgent, EventRelease or EventPlugin.
type VersionChange struct {
	Name          string // of a release or a plugin; "" for the agent
	Before, After string // "" if the machine did not have it
}

// String returns the change as an Event.Detail. The plane stores this text, so its format must not change.
func (c VersionChange) String() string {
	switch {
	case c.Name == "":
		return c.After + ", was " + c.Before
	case c.Before == "":
		return c.Name + "=" + c.After
	case c.After == "":
		return c.Name + " removed, was " + c.Before
	}
	return c.Name + "=" + c.After + ", was " + c.Before
}

// VersionChange reads what VersionChange.String wrote. It returns false unless the event is an EventAgent or EventRelease.
func (e Event) VersionChange() (VersionChange, bool) {
	after, before, _ := strings.Cut(e.Detail, ", was ")
	if e.Kind == EventAgent {
		return VersionChange{Before: before, After: after}, true
	}

	release, version, _ := strings.Cut(strings.TrimSuffix(after, " removed"), "=")
	return VersionChange{Name: release, Before: before, After: version}, e.Kind == EventRelease && release != ""
}
