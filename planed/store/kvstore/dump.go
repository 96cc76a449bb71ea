package kvstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"

	"fleet.example/fleet/planed/order"
)

// These tables exist only in a dump. Each store keeps the same data in its own layout.
const (
	Facts    Table = "meta"      // see DumpMetadata
	Audit    Table = "audit"     // number → audit entry
	Machines Table = "machine"   // ID → record, with the record's SlotIndex field set to 0
	Requests Table = "enrolment" // digest of the code → request for approval
)

// These are keys in the Facts table. Any other key there is a table name and holds that table's counter.
const (
	FactAlive  = "alive"        // when the plane was last known to be running, in microseconds since 1970, or 0
	FactPruned = "audit_pruned" // the last removed audit entry, as wire.AuditHead; missing if there is none
)

// DumpItem is one record of a dump. Key and Value are valid only during the call that receives them.
type DumpItem struct {
	Table             Table
	Key, Value        []byte
	LastCheckInMicros int64 // for a machine: its last check-in in microseconds since 1970, or 0
}

// DumpFunc calls f for every record in a consistent snapshot of a store. It visits Facts, Audit, Machines, Requests
// and then the tables listed in Tables, each in key order. Two stores with the same content have the same dump.
// A dump omits the usage statistics for retiring material, because the plane collects them again after every
// outage.
type DumpFunc func(ctx context.Context, f func(DumpItem) error) error

// DumpMetadata passes the records of the Facts table to f. They are the first part of a dump.
func DumpMetadata(t Tx, alive uint64, f func(DumpItem) error) error {
	for _, fact := range []DumpItem{
		{Key: []byte(FactAlive), Value: SeqKey(alive)},
		{Key: []byte(FactPruned), Value: t.Get(Facts, []byte(FactPruned))},
		{Key: []byte(LogTexts), Value: SeqKey(t.Counter(LogTexts))},
		{Key: []byte(Orders), Value: SeqKey(t.Counter(Orders))},
	} {
		if fact.Table = Facts; fact.Value == nil {
			continue
		}
		if err := f(fact); err != nil {
			return err
		}
	}

	return nil
}

// InGroups passes the items to f in groups that are small enough for one transaction.
func (d DumpFunc) InGroups(ctx context.Context, f func([]DumpItem) error) error {
	const maxItems, maxBytes = 10000, 8 << 20
	var group []DumpItem
	size := 0
	err := d(ctx, func(i DumpItem) error {
		i.Key, i.Value = bytes.Clone(i.Key), bytes.Clone(i.Value)
		if group, size = append(group, i), size+len(i.Value); len(group) < maxItems && size < maxBytes {
			return ctx.Err()
		}
		full := group
		group, size = group[:0], 0
		return f(full)
	})
	if err != nil {
		return err
	}

	return f(group)
}

// DecodeOpenOrder decodes a record from the OpenOrders table.
func DecodeOpenOrder(key, value []byte) (machine string, e order.QueueEntry, err error) {
	n := len(key) - 8
	if n < 0 {
		return "", e, errors.New("a key in the order queue is damaged")
	}
	e.OrderNumber = binary.BigEndian.Uint64(key[n:])
	err = e.UnmarshalBinary(value)
	return string(key[:n]), e, err
}
