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
	// Reading records times out after recordReadTimeout, plus recordReadPerBatch for each batch.
	recordReadTimeout  = 30 * time.Second
	recordReadPerBatch = 100 * time.Millisecond
	// maxLimitedRecords limits how many bytes of records a command holds in memory from one limited or removed key, so
	// that such a key cannot exhaust a colleague's memory.
	maxLimitedRecords = 64 << 20
)

// TeamRecords reads and caches the team's records of batches from the depot. It is not safe for concurrent use. A nil
// *TeamRecords behaves as if there were no records.
type TeamRecords struct {
	progress Printer
	team     *teamdir.View
	depot    *localstate.Depot
	records  map[string][]*teamRecord // by recordDir, the oldest first
	kept     map[string]int           // bytes by signer; see maxLimitedRecords

	locked bool // the user was told that this workstation is missing the team's key
	failed bool // Recall has reported an error
}

// TeamRecords returns a reader for the team's records in d. It returns nil if d is nil, or if the plane has no team
// with a chain.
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

	ctx, cancel := context.WithTimeout(ctx, recordReadTimeout+time.Duration(len(dirs))*recordReadPerBatch)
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

// ofOrder returns the oldest record that describes an order, or nil. The order's batch must be loaded already.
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

// ofAll returns the records that describe the orders, oldest first and without duplicates.
func (m *TeamRecords) ofAll(orders []wire.OrderRecord) (records []*teamRecord) {
	for _, o := range orders {
		if found := m.ofOrder(o); found != nil && !slices.Contains(records, found) {
			records = append(records, found)
		}
	}
	slices.SortStableFunc(records, func(a, b *teamRecord) int { return a.At.Compare(b.At) })
	return records
}

// Recall fills in each order's Signer, and its Argv if that is missing, from the team's records. If the depot fails, it
// prints a message, and later calls do nothing.
func (m *TeamRecords) Recall(ctx context.Context, orders []wire.OrderRecord) {
	if m == nil || m.failed {
		return
	}

	var batches []string
	for _, o := range orders {
		if o.Batch != "" && !o.Relay {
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

// noteFalseRecords warns about records that list this order but do not match what the machine says it ran. It reports
// each record once.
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

// Records returns the team's records for these orders, for display. Call Recall with the orders first.
func (m *TeamRecords) Records(orders []wire.OrderRecord) (records []wire.BatchRecord) {
	for _, found := range m.ofAll(orders) {
		r := found.shown()
		r.Signer, r.KeyRemoved = m.signer(found)
		records = append(records, r)
	}
	return records
}

// shown converts the record for display. The caller fills in the signer's name.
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
