package wire

// SchemaNotification is the schema of Notification.
const SchemaNotification = "fleet.notification/v1"

// Values of Notification.Event.
const (
	NotifyAbsent      = "machine.absent"
	NotifyReturned    = "machine.returned"
	NotifyBlocked     = "machine.blocked"
	NotifyUnblocked   = "machine.unblocked"
	NotifyClone       = "machine.clone_suspected"
	NotifyOrderFailed = "order.failed"
)

// Notification is the document that the `planed serve --notify` program reads from standard input.
type Notification struct {
	Schema string `json:"schema"`
	Event  string `json:"event"`
	At     Time   `json:"at"`    // when the plane noticed the event
	Plane  string `json:"plane"` // the URL of the plane
	// Summary is one human-readable line. Its only variable parts are names, IDs, codes and numbers.
	Summary string       `json:"summary"`
	Machine Machine      `json:"machine"`
	Order   *OrderRecord `json:"order"` // null unless Event is NotifyOrderFailed
}
