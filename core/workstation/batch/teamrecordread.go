package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

const (
	// A command waits for records for recallWithin, plus recallPerBatch for each batch.
	recallWithin   = 30 * time.Second
	recallPerBatch = 100 * time.Millisecond
	// maxLimitedRecords is how many bytes of records one command keeps of a key that is limited or removed.
	maxLimitedRecords = 64 << 20
)

// TeamRecords reads what a team remembers of its batches. It reads each batch once. It is not safe for concurrent use. A nil
// value knows nothing.
type TeamRecords struct {
	progress Printer
	team     *teamdir.View
	depot    *localstate.Depot
	records  map[string][]*teamRecord // by recordDir, the oldest first
	kept     map[string]int           // bytes by signer; see maxLimitedRecords

	locked bool // a record is sealed for a key that this computer lacks
	failed bool // Recall has reported an error
}

// TeamRecords returns the records in a depot, or nil unless the plane's team has a chain. d may be nil.
func (f *Finder) TeamRecords(d *localstate.Depot) *TeamRecords {
	if !f.Plane.Team().Mode().HasChain() || d == nil {
		return nil
	}
	return &TeamRecords{progress: f.Progress, team: f.Plane.Team(), depot: d, records: map[string][]*teamRecord{}, kept: map[string]int{}}
}

// Close closes the connections to the depot.
func (m *TeamRecords) Close() {
	if m != nil {
		m.depot.Close()
	}
}

func (m *TeamRecords) shelf() depot.Shelf { return m.depot.Shelf(string(m.team.Chain.Identity)) }

// loadBatches reads the records of the batches with these IDs.
func (m *TeamRecords) loadBatches(ctx context.Context, batches ...string) error {
	var dirs []string
	for _, batch := range batches {
		dirs = append(dirs, recordDir(m.team, batch))
	}
	return m.loadDirs(ctx, dirs)
}

func (m *TeamRecords) loadDirs(ctx context.Context, dirs []string) error {
	dirs = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(dirs))), func(dir string) bool {
		_, read := m.records[dir]
		return read
	})
	ctx, cancel := context.WithTimeout(ctx, recallWithin+time.Duration(len(dirs))*recallPerBatch)
	defer cancel()
	type listedRecord struct {
		depot.ShelfItem
		record *teamRecord
	}
	var found []listedRecord
	err := depot.ReadMany(ctx, m.shelf(), dirs, func(item depot.ShelfItem, file []byte) {
		if record, err := m.openRecord(file); err != nil {
			m.noteRefused(err)
		} else {
			found = append(found, listedRecord{item, record})
		}
	})
	if err != nil {
		return localstate.DepotFault(err)
	}
	for _, dir := range dirs {
		m.records[dir] = nil
	}
	slices.SortFunc(found, func(a, b listedRecord) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Name, b.Name)) })
	for _, listed := range found {
		dir := depot.ShelfDir(listed.Name)
		m.records[dir] = append(m.records[dir], listed.record)
	}
	return nil
}

// Forget frees the memory of the records that were read.
func (m *TeamRecords) Forget() {
	if m != nil {
		clear(m.records)
		clear(m.kept)
	}
}

func (m *TeamRecords) openRecord(file []byte) (*teamRecord, error) {
	opened, err := m.depot.Key.Open(file)
	if err != nil {
		return nil, err
	}
	record, err := parseRecord(m.team, opened)
	if err != nil || isUnconfined(m.team, record.key) {
		return record, err
	}
	m.kept[record.key] += len(opened)
	if m.kept[record.key] > maxLimitedRecords {
		name, _ := m.signer(record)
		return nil, fmt.Errorf("the records of %s exceed %d MiB", name, maxLimitedRecords>>20)
	}
	return record, nil
}

// Failed reports whether Recall could not read all records.
func (m *TeamRecords) Failed() bool { return m != nil && m.failed }

func (m *TeamRecords) noteRefused(err error) {
	switch {
	case !errors.Is(err, depot.ErrNotReader) || m.depot.KeyAdvice == "":
		m.progress.Notef("fleet: ignoring a record in the depot: %s", err)
	case !m.locked:
		m.locked = true
		m.progress.Notef("fleet: cannot read the team's records: %s", m.depot.KeyAdvice)
	}
}

// ofOrder returns the record that speaks for an order, or nil. The caller has loaded its batch.
func (m *TeamRecords) ofOrder(o wire.OrderRecord) *teamRecord {
	if m == nil {
		return nil
	}
	records := m.records[recordDir(m.team, o.Batch)]
	if i := slices.IndexFunc(records, func(candidate *teamRecord) bool { return candidate.describes(o) }); i >= 0 {
		return records[i]
	}
	return nil
}

// ofAll returns the records that speak for the orders, the oldest first.
func (m *TeamRecords) ofAll(orders []wire.OrderRecord) (records []*teamRecord) {
	for _, o := range orders {
		if found := m.ofOrder(o); found != nil && !slices.Contains(records, found) {
			records = append(records, found)
		}
	}
	slices.SortStableFunc(records, func(a, b *teamRecord) int { return a.At.Compare(b.At) })
	return records
}

// Recall sets Signer, and Argv if it is missing, in the orders that the team remembers. A failure is only a note, and
// ends the requests to the depot.
func (m *TeamRecords) Recall(ctx context.Context, orders []wire.OrderRecord) {
	if m == nil || m.failed {
		return
	}
	var batches []string
	for _, o := range orders {
		if o.Batch != "" && !o.Meeting {
			batches = append(batches, o.Batch)
		}
	}
	if err := m.loadBatches(ctx, batches...); err != nil {
		m.failed = true
		noteFault(m.progress, "cannot read the team's records", err)
	}
	for i, o := range orders {
		if found := m.ofOrder(o); found != nil {
			orders[i].Signer, _ = m.signer(found)
			if len(o.Argv) == 0 {
				orders[i].Argv = found.Work.Argv
				orders[i].Fetch = found.Work.Fetch
			}
		} else {
			m.noteFalseRecords(o)
		}
	}
}

// noteFalseRecords names, once each, the records that claim an order whose machine contradicts them.
func (m *TeamRecords) noteFalseRecords(o wire.OrderRecord) {
	for _, record := range m.records[recordDir(m.team, o.Batch)] {
		if record.names(o) && !record.noted {
			record.noted = true
			name, _ := m.signer(record)
			m.progress.Notef("fleet: ignoring the record that %s signed for batch %s, because it does not match the order that ran", name, o.Batch)
		}
	}
}

// signer returns the name of the member who has signed a record.
func (m *TeamRecords) signer(of *teamRecord) (name string, removed bool) {
	if holder, _ := m.team.Holder(of.key); holder != nil {
		return holder.Name, false
	}
	for _, former := range m.team.List.Former {
		if former.Fingerprint == of.key {
			name = former.Name
		}
	}
	return name, true
}

// Records returns the records of orders that Recall has seen.
func (m *TeamRecords) Records(orders []wire.OrderRecord) (records []wire.BatchRecord) {
	for _, found := range m.ofAll(orders) {
		r := found.shown()
		r.Signer, r.Removed = m.signer(found)
		records = append(records, r)
	}
	return records
}

// shown returns what colleagues see of the record, except for its signer.
func (m *teamRecord) shown() wire.BatchRecord {
	return wire.BatchRecord{Order: m.Order, Key: m.key, SignedAt: wire.Time{Time: m.At}, Argv: m.Work.Argv,
		Options: optionWords(&m.Submission), Selector: selectorWords(m.Filter), Scripts: scriptsOf(m.Work)}
}

// loadUploads reads the batches that have a record with an upload, and returns their IDs.
func (m *TeamRecords) loadUploads(ctx context.Context) (batches []string, err error) {
	items, err := m.shelf().List(ctx, recordsDir)
	if err != nil {
		return nil, err
	}
	var dirs []string
	for _, item := range items {
		if strings.HasSuffix(item.Name, withUpload) {
			dirs = append(dirs, path.Dir(item.Name)+"/")
		}
	}
	err = m.loadDirs(ctx, dirs)
	for _, dir := range dirs {
		for _, found := range m.records[dir] {
			batches = append(batches, found.Batch)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(batches))), err
}

// noteFault prints an error of the depot with its hint.
func noteFault(progress Printer, what string, err error) {
	f := fault.Of(localstate.DepotFault(err))
	progress.Notef("fleet: %s", strings.TrimSuffix(fmt.Sprintf("%s: %s; %s", what, f.Msg, strings.ReplaceAll(f.Hint, "\n", "; ")), "; "))
}
