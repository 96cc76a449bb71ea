package doorbell

import (
	"encoding/json"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/system/durable"
)

const (
	saveInterval   = 24 * time.Hour
	maxTicketBytes = 8 << 10
	// fullPrecedence is how long a limited key cannot replace a full signer's ticket.
	fullPrecedence = depot.BellLifetime / 2
)

// Ticket is what a machine keeps of its latest order.
type Ticket struct {
	depot.BellTicket
	MachineID string    `json:"machine"`
	Signer    string    `json:"signer"`        // the fingerprint of the order's signer
	IsFull    bool      `json:"full,omitzero"` // the signer is not a limited key
	OrderedAt time.Time `json:"ordered_at"`
}

func (t Ticket) isCurrent(now time.Time) bool { return now.Sub(t.OrderedAt).Abs() < depot.BellLifetime }

func (t Ticket) isForSameBell(other Ticket) bool {
	return t.Depot == other.Depot && t.MachineID == other.MachineID
}

// mayReplace keeps a limited key from moving a waiting machine to another depot, and from displacing a full signer's recent ticket.
func (t Ticket) mayReplace(old Ticket) bool {
	if t.IsFull || !old.isCurrent(t.OrderedAt) {
		return true
	}
	hasPrecedence := old.IsFull && t.OrderedAt.Sub(old.OrderedAt).Abs() < fullPrecedence
	return t.isForSameBell(old) && !hasPrecedence
}

// readTicket returns an expired ticket if the file is missing or damaged.
func readTicket(file string) (t Ticket) {
	text, err := durable.ReadPrivate(file, maxTicketBytes)
	if err != nil || json.Unmarshal(text, &t) != nil {
		return Ticket{}
	}
	return t
}

// saveIfDue spares the disk of a machine that gets many orders.
func (k *Keeper) saveIfDue(t Ticket) {
	if t == k.saved {
		return
	}
	isRecent := t.isForSameBell(k.saved) && t.OrderedAt.Sub(k.saved.OrderedAt).Abs() < saveInterval
	isEquivalent := isRecent && t.IsFull == k.saved.IsFull
	if isEquivalent && k.Permits(k.saved) {
		return
	}

	k.saved = t
	text, err := json.Marshal(t)
	if err == nil {
		err = durable.WriteFile(k.File, text, 0o600)
	}
	if err != nil {
		k.Log.Debug("cannot save the bell's ticket; it lasts until the agent restarts", "error", err)
	}
}
