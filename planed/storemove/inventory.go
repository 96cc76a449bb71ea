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

// TableCounts is the number of records of one kind in the source store and in the target store.
type TableCounts struct {
	Table         string `json:"table"`  // the kind of record
	SourceRecords int64  `json:"source"` // the number of records in the source store
	TargetRecords int64  `json:"target"` // the number of records in the target store
}

// dumpInventory counts and hashes the records of a dump, and verifies its audit chain.
type dumpInventory struct {
	counts      map[kvstore.Table]int64
	hashByTable map[kvstore.Table]hash.Hash
	auditHead   wire.AuditHead
}

var tables = append([]kvstore.Table{kvstore.Machines, kvstore.Audit, kvstore.Requests, kvstore.Facts}, kvstore.Tables...)

// resetAndRecordDump resets the inventory and wraps d, so that each dumped record is added to the inventory.
func (i *dumpInventory) resetAndRecordDump(d kvstore.DumpFunc) kvstore.DumpFunc {
	*i = dumpInventory{map[kvstore.Table]int64{}, map[kvstore.Table]hash.Hash{}, audit.Genesis}
	for _, table := range tables {
		i.hashByTable[table] = sha256.New()
	}

	return func(ctx context.Context, f func(kvstore.DumpItem) error) error {
		return d(ctx, func(item kvstore.DumpItem) error {
			if err := i.add(item); err != nil {
				return fault.New(fault.Failure, "inconsistent", "the store is inconsistent: %w", err).WithHint("run planed check; the store was not migrated")
			}
			return f(item)
		})
	}
}

func (i *dumpInventory) add(item kvstore.DumpItem) error {
	i.counts[item.Table]++
	fmt.Fprintf(i.hashByTable[item.Table], "%d %d %d %s%s", item.LastCheckInMicros, len(item.Key), len(item.Value), item.Key, item.Value)
	switch {
	case item.Table == kvstore.Facts && string(item.Key) == kvstore.FactPruned:
		return json.Unmarshal(item.Value, &i.auditHead)
	case item.Table == kvstore.Audit:
		e, err := kvstore.DecodeAuditEntry(item.Value)
		if err == nil {
			i.auditHead, err = audit.VerifyNext(i.auditHead, e)
		}
		return err
	}

	return nil
}

// verifyCopy checks that the target store contains exactly the records that were read from the source.
func (i *dumpInventory) verifyCopy(ctx context.Context, target kvstore.DumpFunc, r *Report) error {
	var got dumpInventory
	if err := got.resetAndRecordDump(target)(ctx, func(kvstore.DumpItem) error { return nil }); err != nil {
		return err
	}

	for _, table := range tables {
		c := TableCounts{string(table), i.counts[table], got.counts[table]}
		if !bytes.Equal(i.hashByTable[table].Sum(nil), got.hashByTable[table].Sum(nil)) {
			return fmt.Errorf("table %s was not copied correctly (%d records in the source, %d in the copy)", table, c.SourceRecords, c.TargetRecords)
		}
		r.Tables = append(r.Tables, c)
	}

	r.AuditHead = &got.auditHead
	return nil
}
