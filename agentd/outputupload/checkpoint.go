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
	Order     string          `json:"order"`
	Machine   string          `json:"machine"`
	Audience  string          `json:"audience"`
	ExpiresAt time.Time       `json:"expires_at"`
	Depot     wire.OrderDepot `json:"depot"`

	UsedBytes int64 `json:"used_bytes"` // of depot.OutputLimit, by the objects before Next
	Next      span  `json:"next"`
	// OutputSent means that the depot has all output. NextFetched is the number of the next piece of the archive.
	OutputSent  bool `json:"output_sent,omitempty"`
	NextFetched int  `json:"next_fetched,omitempty"`
}

// Format implements fmt.Formatter, because a checkpoint contains secrets.
func (Checkpoint) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[checkpoint]") }

// span is the range of output in one object.
type span struct {
	Number int   `json:"number"`
	From   int64 `json:"from"`
	// Fixed means that the object may have been sent. To and Last are set only then.
	Fixed bool  `json:"fixed,omitempty"`
	To    int64 `json:"to,omitempty"`
	Last  bool  `json:"last,omitempty"`
}

// CheckpointFor returns the content of the checkpoint's file for an order, or nil if the order has no depot.
func CheckpointFor(o *wire.Order) []byte {
	if o.Depot == nil {
		return nil
	}
	t := Checkpoint{Order: o.ID, Machine: o.Machine, Audience: o.Audience, ExpiresAt: o.ExpiresAt.Time, Depot: *o.Depot}
	t.Depot.Files = nil
	return t.encode()
}

func (t *Checkpoint) encode() []byte {
	text, err := json.Marshal(t)
	if err != nil {
		panic(err) // cannot happen: the times come from JSON
	}
	return text
}

func (t *Checkpoint) object(stream string, number int) depot.Object {
	return depot.Object{Slot: depot.SlotOf(t.Audience, t.Machine, t.Order, t.ExpiresAt), Stream: stream, Number: number}
}

// isFull reports whether the depot has room only for the end of the output.
func (t *Checkpoint) isFull() bool { return t.UsedBytes >= depot.OutputLimit-depot.OutputReserve }

// fixNextSpan chooses the range of the next object from the output that the session has, which is [oldest, end). It reports
// whether there is an object to send. The first object is sent even if it is empty, to show that more will come.
func (t *Checkpoint) fixNextSpan(oldest, end int64, ended bool) bool {
	next := t.Next
	counted := t.Depot.Puts != nil // the order has only depot.MaxOutputPuts objects
	if t.isFull() || (counted && next.Number >= depot.MaxOutputPuts-1) {
		if !ended {
			return false
		}
		oldest = max(oldest, end-depot.MaxPartBytes) // the end of the output says the most about a failure
	}

	next.From = max(next.From, oldest)
	next.To = max(next.From, min(end, next.From+depot.MaxPartBytes))
	next.Last = ended && next.To >= end
	if next.To == next.From && !next.Last && next.Number > 0 {
		return false
	}
	if counted && next.Number >= depot.MaxOutputPuts-depot.ReservedOutputPuts && !ended && next.To-next.From < depot.MaxPartBytes {
		return false
	}

	next.Fixed = true
	t.Next = next
	return true
}
