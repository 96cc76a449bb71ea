package storemove

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"hash"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store/kvstore"
)

// Count is the number of records of one kind in the source store and in the target store.
type Count struct {
	Table  string `json:"table"`
	Source int64  `json:"source"`
	Target int64  `json:"target"`
}

// inventory counts and hashes the records of a dump, and verifies its audit chain.
type inventory struct {
	counts      map[kvstore.Table]int64
	hashByTable map[kvstore.Table]hash.Hash
	head        wire.AuditHead
}

var tables = append([]kvstore.Table{kvstore.Machines, kvstore.Audit, kvstore.Requests, kvstore.Facts}, kvstore.Tables...)

// observe resets the inventory and wraps d, so that each dumped record is added to the inventory.
func (v *inventory) observe(d kvstore.Dump) kvstore.Dump {
	*v = inventory{map[kvstore.Table]int64{}, map[kvstore.Table]hash.Hash{}, audit.Genesis}
	for _, table := range tables {
		v.hashByTable[table] = sha256.New()
	}

	return func(ctx context.Context, f func(kvstore.Item) error) error {
		return d(ctx, func(item kvstore.Item) error {
			if err := v.add(item); err != nil {
				return fault.New(fault.Failure, "inconsistent", "the store is inconsistent: %w", err).WithHint("run planed check; the store was not migrated")
			}
			return f(item)
		})
	}
}

func (v *inventory) add(item kvstore.Item) error {
	v.counts[item.Table]++
	fmt.Fprintf(v.hashByTable[item.Table], "%d %d %d %s%s", item.LastCheckIn, len(item.Key), len(item.Value), item.Key, item.Value)
	switch {
	case item.Table == kvstore.Facts && string(item.Key) == kvstore.FactPruned:
		return json.Unmarshal(item.Value, &v.head)
	case item.Table == kvstore.Audit:
		e, err := kvstore.DecodeEntry(item.Value)
		if err == nil {
			v.head, err = audit.VerifyNext(v.head, e)
		}
		return err
	}

	return nil
}

// compare checks that the target store contains exactly the records that were read from the source.
func (v *inventory) compare(ctx context.Context, target kvstore.Dump, r *Report) error {
	var got inventory
	if err := got.observe(target)(ctx, func(kvstore.Item) error { return nil }); err != nil {
		return err
	}

	for _, table := range tables {
		c := Count{string(table), v.counts[table], got.counts[table]}
		if !bytes.Equal(v.hashByTable[table].Sum(nil), got.hashByTable[table].Sum(nil)) {
			return fmt.Errorf("table %s was not copied correctly (%d records in the source, %d in the copy)", table, c.Source, c.Target)
		}
		r.Tables = append(r.Tables, c)
	}

	r.Head = &got.head
	return nil
}
