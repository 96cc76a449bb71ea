package outputupload

import (
	"encoding/json"
	"fmt"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// Checkpoint is the state of one order's upload.
type Checkpoint struct {
	OrderID        string          `json:"order"`
	MachineID      string          `json:"machine"`
	Audience       string          `json:"audience"`
	OrderExpiresAt time.Time       `json:"expires_at"`
	Depot          wire.OrderDepot `json:"depot"`

	QuotaUsedBytes int64 `json:"used_bytes"` // of depot.MaxOutputBytes, by the objects before NextSpan
	NextSpan       span  `json:"next"`
	// AllOutputSent means that the depot has all output. NextFetchedPiece is the number of the next piece of the archive.
	AllOutputSent    bool `json:"output_sent,omitempty"`
	NextFetchedPiece int  `json:"next_fetched,omitempty"`
}

// Format implements fmt.Formatter, because a checkpoint contains secrets.
func (Checkpoint) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[checkpoint]") }

// span is the range of output in one object.
type span struct {
	ObjectNumber int   `json:"number"`
	From         int64 `json:"from"`
	// RangeFixed means that the object may have been sent. To and Last are set only then.
	RangeFixed bool  `json:"fixed,omitempty"`
	To         int64 `json:"to,omitempty"`
	Last       bool  `json:"last,omitempty"`
}

// InitialCheckpointJSON returns the content of the checkpoint's file for an order, or nil if the order has no depot.
func InitialCheckpointJSON(o *wire.Order) []byte {
	if o.Depot == nil {
		return nil
	}
	t := Checkpoint{OrderID: o.ID, MachineID: o.Machine, Audience: o.Audience, OrderExpiresAt: o.ExpiresAt.Time, Depot: *o.Depot}
	t.Depot.Files = nil
	return t.encode()
}

func (c *Checkpoint) encode() []byte {
	text, err := json.Marshal(c)
	if err != nil {
		panic(err) // cannot happen: the times come from JSON
	}
	return text
}

func (c *Checkpoint) depotObject(stream string, number int) depot.Object {
	return depot.Object{Slot: depot.SlotOf(c.Audience, c.MachineID, c.OrderID, c.OrderExpiresAt), Stream: stream, SequenceNumber: number}
}

// isQuotaNearlyUsed reports whether the depot has room only for the end of the output.
func (c *Checkpoint) isQuotaNearlyUsed() bool {
	return c.QuotaUsedBytes >= depot.MaxOutputBytes-depot.OutputReserveBytes
}

// chooseNextSpan chooses the range of the next object from the output that the session has, which is [oldest, end). It reports
// whether there is an object to send. The first object is sent even if it is empty, to show that more will come.
func (c *Checkpoint) chooseNextSpan(oldest, end int64, ended bool) bool {
	next := c.NextSpan
	counted := c.Depot.PresignedPuts != nil // the order has only depot.MaxOutputPuts objects
	isLastObject := counted && next.ObjectNumber >= depot.MaxOutputPuts-1
	if c.isQuotaNearlyUsed() || isLastObject {
		if !ended {
			return false
		}
		oldest = max(oldest, end-depot.MaxPartBytes) // the end of the output says the most about a failure
	}

	next.From = max(next.From, oldest)
	next.To = max(next.From, min(end, next.From+depot.MaxPartBytes))
	next.Last = ended && next.To >= end
	if next.To == next.From && !next.Last && next.ObjectNumber > 0 {
		return false
	}

	isReservedObject := counted && next.ObjectNumber >= depot.MaxOutputPuts-depot.ReservedOutputPuts
	mayStillGrow := !ended && next.To-next.From < depot.MaxPartBytes
	if isReservedObject && mayStillGrow {
		return false
	}

	next.RangeFixed = true
	c.NextSpan = next
	return true
}
