package postgres

import (
	"maps"
	"slices"

	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store/kvstore"
)

// operationCache holds what one operation has read, prefetched and written, so that an operation on many orders needs few round
// trips. It cannot be outdated in a snapshot, or while the operation holds the ledger lock, which every write to a
// record takes. A renewal needs no lock, so one that arrives during the operation counts as arriving after it.
type operationCache struct {
	tables             map[kvstore.Table]*tableCache
	leaseRenewedMicros map[uint64]int64
	queueUsage         *submitterQueueUsage
}

// tableCache is the known part of one table.
type tableCache struct {
	values map[string][]byte // nil means that the record does not exist
	// keysByLoadedPrefix has the keys under each prefix that was read in full. The keys of deleted records can remain.
	keysByLoadedPrefix map[string]map[string]bool
}

// submitterQueueUsage is a result of tx.QueueUsage.
type submitterQueueUsage struct {
	order.Usage
	submitter string
}

func (u *submitterQueueUsage) add(submitter string, size int64) {
	if u == nil {
		return
	}
	u.PlaneBytes += size
	if submitter == u.submitter {
		u.SubmitterBytes += size
	}
}

func (c *operationCache) forTable(table kvstore.Table) *tableCache {
	if c.tables == nil {
		c.tables = map[kvstore.Table]*tableCache{}
	}
	if c.tables[table] == nil {
		c.tables[table] = &tableCache{values: map[string][]byte{}, keysByLoadedPrefix: map[string]map[string]bool{}}
	}
	return c.tables[table]
}

// loadedKeySetsCovering returns the key sets of the known prefixes of a key.
func (c *tableCache) loadedKeySetsCovering(key []byte) (sets []map[string]bool) {
	for n := 1; n <= len(key) && len(c.keysByLoadedPrefix) > 0; n++ {
		if set := c.keysByLoadedPrefix[string(key[:n])]; set != nil {
			sets = append(sets, set)
		}
	}
	return sets
}

func (c *tableCache) get(key []byte) (value []byte, known bool) {
	value, known = c.values[string(key)]
	return value, known || len(c.loadedKeySetsCovering(key)) > 0
}

func (c *tableCache) set(key, value []byte) {
	c.values[string(key)] = value
	for _, set := range c.loadedKeySetsCovering(key) {
		set[string(key)] = true
	}
}

// scanIfCached does what tx.Scan does if the range is a known prefix. Otherwise, "done" is false.
func (c *tableCache) scanIfCached(in kvstore.Range, f func(key, value []byte) error) (done bool, err error) {
	set := c.keysByLoadedPrefix[string(in.Prefix)]
	if set == nil {
		return false, nil
	}

	for _, key := range slices.Sorted(maps.Keys(set)) {
		value := c.values[key]
		if value == nil {
			continue
		}
		if err := f([]byte(key), value); err != nil {
			return true, err
		}
	}

	return true, nil
}

// The queries below look up each key in a subquery of its own. The server would otherwise choose a sequential scan
// while the table is small, and keep using the cached plan after it has grown.

func (t *tx) PrefetchKeys(table kvstore.Table, keys [][]byte) {
	records := t.cache.forTable(table)
	var unknown [][]byte
	for _, key := range keys {
		if _, known := records.get(key); !known {
			unknown = append(unknown, key)
			records.set(key, nil)
		}
	}

	if len(unknown) == 0 {
		return
	}

	var key, value []byte
	t.query(`SELECT q.key, r.value FROM unnest($2::bytea[]) AS q (key),
		LATERAL (SELECT value FROM record WHERE kind = $1 AND key = q.key LIMIT 1) r`,
		args{table, unknown}, args{&key, &value}, func() error {
			records.set(key, emptyIfNil(value))
			return nil
		})
}

func (t *tx) PrefetchPrefixes(table kvstore.Table, prefixes [][]byte) {
	records := t.cache.forTable(table)
	var from, to [][]byte
	for _, prefix := range prefixes {
		if len(prefix) > 0 && records.keysByLoadedPrefix[string(prefix)] == nil {
			from, to = append(from, prefix), append(to, prefixEnd(prefix))
			records.keysByLoadedPrefix[string(prefix)] = map[string]bool{}
		}
	}

	if len(from) == 0 {
		return
	}

	var key, value []byte
	t.query(`SELECT r.key, r.value FROM unnest($2::bytea[], $3::bytea[]) AS q (low, high),
		LATERAL (SELECT key, value FROM record WHERE kind = $1 AND key >= q.low AND key < q.high ORDER BY key) r`,
		args{table, from, to}, args{&key, &value}, func() error {
			records.set(key, emptyIfNil(value))
			return nil
		})
}

func (t *tx) PrefetchLeaseRenewals(numbers []uint64) {
	if t.cache.leaseRenewedMicros == nil {
		t.cache.leaseRenewedMicros = map[uint64]int64{}
	}

	var unknown []int64
	for _, number := range numbers {
		if _, known := t.cache.leaseRenewedMicros[number]; !known {
			unknown = append(unknown, int64(number))
			t.cache.leaseRenewedMicros[number] = 0
		}
	}

	if len(unknown) == 0 {
		return
	}

	var number uint64
	var at int64
	t.query(`SELECT q.number, r.at FROM unnest($1::bigint[]) AS q (number),
		LATERAL (SELECT at FROM renewal WHERE number = q.number LIMIT 1) r`, args{unknown}, args{&number, &at}, func() error {
		t.cache.leaseRenewedMicros[number] = at
		return nil
	})
}
