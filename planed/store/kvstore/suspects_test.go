package kvstore

import (
	"context"
	"encoding/binary"
	"slices"
	"testing"

	"fleet.example/fleet/planed/machine"
)

// orderTable is a store whose order N is records[N]. It counts the records that are read.
type orderTable struct {
	Backend
	Reader
	records []string
	read    int
}

func (o *orderTable) View(_ context.Context, f func(Reader) error) error { return f(o) }
func (o *orderTable) Epoch() machine.Epoch                               { return machine.Epoch{} }
func (o *orderTable) PrefetchKeys(Table, [][]byte)                       {}

func (o *orderTable) Get(_ Table, key []byte) []byte {
	o.read++
	return []byte(o.records[binary.BigEndian.Uint64(key)])
}

func (o *orderTable) Scan(table Table, r Range, f func(k, v []byte) error) (err error) {
	for n := min(binary.BigEndian.Uint64(r.ReverseBefore), uint64(len(o.records))) - 1; n > 0 && err == nil; n-- {
		err = f(SeqKey(n), o.Get(table, SeqKey(n)))
	}
	return err
}

func TestSearchForFailuresReadsEachSuccessOnce(t *testing.T) {
	const success, failure, running = `{"state":"done","exit":0}`, `{"state":"done","exit":1}`, `{"state":"running"}`
	const orders = 2*orderScanLimit + 5
	table := &orderTable{records: slices.Repeat([]string{success}, orders)}
	copy(table.records, []string{"", failure, running, running, `{"state":"done","exit":0,"lacks_files":true}`,
		`{"state":"cancelled","claims":1}`, `{"state":"cancelled"}`})
	var s failureCandidates
	expect := func(maxRead int, want ...uint64) {
		t.Helper()
		table.read = 0
		got, err := s.refreshAndList(t.Context(), table, true)
		slices.Sort(got)
		if err != nil || !slices.Equal(got, want) || table.read > maxRead {
			t.Errorf("got %v from %d records, want %v from %d: %v", got, table.read, want, maxRead, err)
		}
	}
	expect(orders+10, 1, 2, 3, 4, 5)

	table.records[2] = success // as another replica would
	table.records[3] = failure
	table.records = append(table.records, failure, success)
	expect(10, 1, 3, 4, 5, orders)

	table.records[orders+1] = `{"state":"running","submitted_at":"2027-01-01T00:00:00Z"}` // the database has gone back
	expect(orders+10, 1, 3, 4, 5, orders, orders+1)
}
