package order

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/compat"
	"fleet.example/fleet/planed/machine"
)

// QueueEntry holds the fields that the plane needs to manage the queue of a machine. It is derived from the
// Order. A queue can have thousands of entries, so they are stored in a compact binary format.
type QueueEntry struct {
	OrderNumber        uint64
	ID                 string
	Submitter          string
	Claimed            bool // the machine has claimed the order
	RunsAlone          bool
	Size               int64
	ExpiresAt          time.Time
	RetryAt            time.Time
	WorkspaceDigest    Digest
	ReplacesKeyDigest  Digest
	HiddenFromOldPlane bool // the stored entry makes a planed without batches skip the order

	// The remaining fields are not encoded. The store sets them from the order's Extra and from its batch.
	Extra              Extra
	HoldReason         string          // see Batch.PacingHoldReason
	BatchClosed        bool            // the batch is closed
	InSmallBatch       bool            // see Batch.IsSmall
	BatchFreesSlotSoon bool            // see Batch.FreesSlotSoon
	BatchPollers       int             // see Batch.PollersPerInterval
	VersionEstimate    VersionEstimate // see Batch.VersionEstimate
	VersionUnhealthy   bool            // the order RespectsHealthHold, and releasestate.VersionHealth holds its version
	BasisConflicts     bool            // see BasisConflictsWith
	HeldForRollback    bool            // see HeldByRollback
	// ApplyReleaseRules sets the last three fields.
	AwaitsEarlierRelease   bool   // see holdLaterFirstInstalls
	ReplacedByLaterVersion bool   // the order must be cancelled for a later version
	PositionOverride       uint64 // if not 0, the position in the queue, instead of OrderNumber
}

// Digest is one of the digests in wire.OrderSubmission, truncated to 16 bytes. It is zero if the
// submission omitted it.
type Digest [16]byte

func digestOf(s string) (d Digest) {
	b, _ := hex.DecodeString(s) // package api has checked that s is empty or valid
	copy(d[:], b)
	return d
}

// QueueEntry returns the order's entry in the queue of its machine.
func (o *Order) QueueEntry() QueueEntry {
	return QueueEntry{OrderNumber: o.SeqNumber, ID: o.ID, Submitter: o.Submitter,
		Claimed: o.State != wire.OrderWaiting, RunsAlone: o.RunsAlone, Size: o.SealedSize,
		ExpiresAt: o.ExpiresAt, RetryAt: o.RetryAt, WorkspaceDigest: digestOf(o.WorkspaceDigest), ReplacesKeyDigest: digestOf(o.ReplacesKeyDigest),
		HiddenFromOldPlane: o.Extra.NeedsBatchAwarePlane, Extra: o.Extra}
}

const (
	flagClaimed = 1 << iota
	flagAlone
)

const fixedBytes = 1 + 3*8 + 2*16

// MarshalBinary encodes the entry. It omits OrderNumber, which is already part of the entry's key in the store.
func (e QueueEntry) MarshalBinary() ([]byte, error) {
	var flags byte
	if e.Claimed {
		flags |= flagClaimed
	}
	if e.RunsAlone {
		flags |= flagAlone
	}
	if e.HiddenFromOldPlane {
		e.RetryAt = compat.FarFutureRetryAt
	}

	b := append(make([]byte, 0, fixedBytes+1+len(e.ID)+len(e.Submitter)), flags)
	b = binary.BigEndian.AppendUint64(b, uint64(e.Size))
	b = binary.BigEndian.AppendUint64(b, uint64(toMilli(e.ExpiresAt)))
	b = binary.BigEndian.AppendUint64(b, uint64(toMilli(e.RetryAt)))
	b = append(append(b, e.WorkspaceDigest[:]...), e.ReplacesKeyDigest[:]...)
	b = append(append(b, byte(len(e.ID))), e.ID...)
	return append(b, e.Submitter...), nil
}

var errMalformedEntry = errors.New("an entry in the order queue is damaged")

// UnmarshalBinary reads what MarshalBinary wrote.
func (e *QueueEntry) UnmarshalBinary(b []byte) error {
	if len(b) <= fixedBytes || len(b) < fixedBytes+1+int(b[fixedBytes]) {
		return errMalformedEntry
	}

	at := func(i int) uint64 { return binary.BigEndian.Uint64(b[1+8*i:]) }
	e.Claimed, e.RunsAlone, e.Size = b[0]&flagClaimed != 0, b[0]&flagAlone != 0, int64(at(0))
	e.ExpiresAt, e.RetryAt = fromMilli(int64(at(1))), fromMilli(int64(at(2)))
	e.HiddenFromOldPlane = e.RetryAt.Equal(compat.FarFutureRetryAt)
	if e.HiddenFromOldPlane {
		e.RetryAt = time.Time{}
	}

	copy(e.WorkspaceDigest[:], b[25:])
	copy(e.ReplacesKeyDigest[:], b[41:])
	id := int(b[fixedBytes])
	e.ID, e.Submitter = string(b[fixedBytes+1:fixedBytes+1+id]), string(b[fixedBytes+1+id:])
	return nil
}

func toMilli(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

func fromMilli(n int64) time.Time {
	if n == 0 {
		return time.Time{}
	}
	return time.UnixMilli(n).UTC()
}

// Limits on unfinished orders. An order with a short command takes about 1 KiB. The per-submitter limits keep
// one user from filling a machine's queue or the plane's storage.
const (
	maxPairOrders     = 256 // orders per submitter and machine
	maxPairBytes      = 32 << 20
	maxMachineOrders  = 2048
	maxMachineBytes   = 128 << 20
	maxSubmitterBytes = 512 << 20 // bytes per submitter, across all machines
	maxPlaneBytes     = 2 << 30
)

// QueueFullError is the error for an order that would exceed a limit.
type QueueFullError struct{ text string }

func (e *QueueFullError) Error() string { return e.text }

func errTooManyOrders(of string, n, limit int) error {
	return &QueueFullError{fmt.Sprintf("there are %d unfinished orders %s (limit %d)", n, of, limit)}
}

func errOrdersTooLarge(of string, size, limit int64) error {
	return &QueueFullError{fmt.Sprintf("with this order, the unfinished orders %s would need %.1f MiB (limit %d MiB)", of, float64(size)/(1<<20), limit>>20)}
}

// Usage is the size of all orders that have not ended, in bytes.
type Usage struct {
	PlaneBytes     int64
	SubmitterBytes int64 // the share that belongs to the new order's submitter
}

// CheckLimitsAndReplaced checks a new order against the queue limits, and returns the waiting orders that it supersedes. An
// order is superseded if it has the same ReplacesKeyDigest and the submitter is allowed to cancel it. The queue must
// not contain expired orders.
func CheckLimitsAndReplaced(queue []QueueEntry, o *Order, by machine.Requester, usage Usage) (replaced []QueueEntry, err error) {
	e := o.QueueEntry()
	var all, own int
	var allBytes, ownBytes int64
	for _, q := range queue {
		mine := q.Submitter == o.Submitter
		sameKey := e.ReplacesKeyDigest != (Digest{}) && q.ReplacesKeyDigest == e.ReplacesKeyDigest
		mayCancel := mine || by.ManagesAll() || by.HasMachineOwnerRights(o.MachineOwner)
		if !q.Claimed && sameKey && mayCancel {
			replaced = append(replaced, q)
			usage.PlaneBytes -= q.Size
			if mine {
				usage.SubmitterBytes -= q.Size
			}
			continue
		}

		all, allBytes = all+1, allBytes+q.Size
		if mine {
			own, ownBytes = own+1, ownBytes+q.Size
		}
	}

	pair := "of " + o.Submitter + " for this machine"
	switch {
	case own >= maxPairOrders:
		return nil, errTooManyOrders(pair, own, maxPairOrders)
	case all >= maxMachineOrders:
		return nil, errTooManyOrders("for this machine", all, maxMachineOrders)
	}

	for _, l := range []struct {
		of         string
		has, limit int64
	}{
		{pair, ownBytes, maxPairBytes}, {"for this machine", allBytes, maxMachineBytes},
		{"of " + o.Submitter, usage.SubmitterBytes, maxSubmitterBytes}, {"at this plane", usage.PlaneBytes, maxPlaneBytes},
	} {
		if size := l.has + e.Size; size > l.limit {
			return nil, errOrdersTooLarge(l.of, size, l.limit)
		}
	}

	return replaced, nil
}
