package kvstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"

	"fleet.example/fleet/planed/order"
)

// These tables exist only in a Dump. Each store keeps the same data in its own layout.
const (
	Facts    Table = "meta"      // see DumpFacts
	Audit    Table = "audit"     // number → audit entry
	Machines Table = "machine"   // ID → record, with the record's Index field set to 0
	Requests Table = "enrolment" // digest of the code → request for approval
)

// These are keys in the Facts table. Any other key there is a table name and holds that table's counter.
const (
	FactAlive  = "alive"        // when the plane was last known to be running, in microseconds since 1970, or 0
	FactPruned = "audit_pruned" // the last removed audit entry, as wire.AuditHead; missing if there is none
)

// Item is one record of a Dump. Key and Value are valid only during the call that receives them.
type Item struct {
	Table       Table
	Key, Value  []byte
	LastCheckIn int64 // for a machine: its last check-in in microseconds since 1970, or 0
}

// Dump calls f for every record in a consistent snapshot of a store. It visits Facts, Audit, Machines, Requests
// and then the tables listed in Tables, each in key order. Two stores with the same content have the same dump.
// A dump omits the usage statistics for retiring material, because the plane collects them again after every
// outage.
type Dump func(ctx context.Context, f func(Item) error) error

// DumpFacts passes the records of the Facts table to f. They are the first part of a Dump.
func DumpFacts(t Tx, alive uint64, f func(Item) error) error {
	for _, fact := range []Item{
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
func (d Dump) InGroups(ctx context.Context, f func([]Item) error) error {
	const maxItems, maxBytes = 10000, 8 << 20
	var group []Item
	size := 0
	err := d(ctx, func(i Item) error {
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
	e.Number = binary.BigEndian.Uint64(key[n:])
	err = e.UnmarshalBinary(value)
	return string(key[:n]), e, err
}
