package wire

// SchemaNotification is the schema of Notification.
const SchemaNotification = "fleet.notification/v1"

// Values of Notification.Event.
const (
	NotifyAbsent       = "machine.absent"
	NotifyReturned     = "machine.returned"
	NotifyBlocked      = "machine.blocked"
	NotifyUnblocked    = "machine.unblocked"
	NotifyClone        = "machine.clone_suspected"
	NotifyWarning      = "machine.warning" // see ConcernVersion, ConcernHealth and ConcernDepot
	NotifyRecovered    = "machine.recovered"
	NotifyStuck        = "machine.stuck"
	NotifySessions     = "machine.sessions" // see SessionCounts
	NotifyBatchPaused  = "batch.paused"
	NotifyOrderFailed  = "order.failed"
	NotifyManyAbsent   = "machines.absent"
	NotifyManyReturned = "machines.returned"
	// The next six events are sent only with planed serve --notify-group.
	NotifyManyBlocked   = "machines.blocked"
	NotifyManyUnblocked = "machines.unblocked"
	NotifyManyClones    = "machines.clone_suspected"
	NotifyManyWarnings  = "machines.warning"
	NotifyManyRecovered = "machines.recovered"
	NotifyManyStuck     = "machines.stuck"

	NotifyExpiring = "plane.expiring"
	NotifyNewOwner = "plane.new_owner"
	NotifyProblem  = "plane.problem"
	NotifyResolved = "plane.resolved"
	NotifyTest     = "plane.test"
)

// Notification is the JSON document that the plane writes to the standard input of the program given with
// `planed serve --notify`.
type Notification struct {
	Schema    string `json:"schema"`
	Event     string `json:"event"` // what happened
	NoticedAt Time   `json:"at"`    // when the plane noticed the event
	PlaneURL  string `json:"plane"` // the URL of the plane
	// Summary is one human-readable line. It is built from fixed text plus names, IDs, codes and numbers, and
	// never includes free-form input.
	Summary string       `json:"summary"`
	Machine Machine      `json:"machine"`
	Order   *OrderRecord `json:"order"` // null unless Event is NotifyOrderFailed
	// Batch is set if the event stands for all failures of a batch of several machines. Machine and Order then
	// describe the first failure. It is also set for NotifyBatchPaused. Machine is then empty.
	Batch *Batch `json:"batch,omitempty"`
	// Group is set for the events that start with "machines.". Machine is then empty.
	Group *MachineGroup `json:"group,omitempty"`
	// Expiry is set for NotifyExpiring. Machine is then empty.
	Expiry *Expiry `json:"expiry,omitempty"`
	// ProblemKind is the kind of problem for NotifyProblem and NotifyResolved. Machine is then empty.
	ProblemKind string `json:"kind,omitempty"`
}

// MaxGroupNames limits MachineGroup.FirstMachines.
const MaxGroupNames = 100

// MachineGroup describes machines with the same change and cause.
type MachineGroup struct {
	Count         int              `json:"count"` // the number of machines
	FirstMachines []MachineSortKey `json:"first"` // up to MaxGroupNames of the machines, sorted by name
	// PlaneCutOff is true if no machine at all was present, which points to the plane's own network.
	PlaneCutOff bool `json:"cut_off"`
	// Cause lists the codes of the blockers, or the names of the failing health checks.
	Cause string `json:"cause,omitempty"`
}

// SchemaScopedNotification is the schema of ScopedNotification.
const SchemaScopedNotification = "fleet.scoped-notification/v1"

// ScopedNotification is what a destination of `planed setup --for` gets. Its recipient is outside the team, so it shares
// no type with Machine that could gain a field (R65).
type ScopedNotification struct {
	Schema    string `json:"schema"`
	Event     string `json:"event"`   // what happened, as in Notification.Event
	NoticedAt Time   `json:"at"`      // when the plane noticed the event
	Summary   string `json:"summary"` // as in Notification
	// Cause has the codes of the blockers, or the code of the warning followed by the names of the failing checks.
	Cause   string         `json:"cause,omitempty"`
	Machine *ScopedMachine `json:"machine,omitempty"` // set only for the events that start with "machine."
	Group   *ScopedGroup   `json:"group,omitempty"`   // set only for the events that start with "machines."
}

// ScopedMachine is a machine in a ScopedNotification. The states are omitted if its labels no longer match.
type ScopedMachine struct {
	ID        string `json:"id"`                  // the machine's ID
	Name      string `json:"name"`                // at the end of a problem, the name that was reported at its start
	Presence  string `json:"presence,omitempty"`  // as in Machine.Presence; absent if its labels no longer match
	Lifecycle string `json:"lifecycle,omitempty"` // as in MachineLifecycle.State; absent if its labels no longer match
	Readiness string `json:"readiness,omitempty"` // as in MachineReadiness.State; absent if its labels no longer match
}

// ScopedGroup describes the recipient's machines with the same change and cause.
type ScopedGroup struct {
	Count         int              `json:"count"` // the number of machines
	FirstMachines []MachineSortKey `json:"first"` // up to MaxGroupNames of the machines, sorted by name
}
