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
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

const (
	// Reading records times out after recordReadTimeout, plus recordReadPerBatch for each batch.
	recordReadTimeout  = 30 * time.Second
	recordReadPerBatch = 100 * time.Millisecond
	// maxLimitedKeyBytes limits how many bytes of records a command holds in memory from one limited or removed key, so
	// that such a key cannot exhaust a colleague's memory.
	maxLimitedKeyBytes = 64 << 20
)

// TeamRecords reads and caches the team's records of batches from the depot. It is not safe for concurrent use. A nil
// *TeamRecords behaves as if there were no records.
type TeamRecords struct {
	progress                Printer
	team                    *teamdir.View
	machineKeys             localstate.MachineKeys
	depot                   *localstate.Depot
	recordsByDir            map[string][]*teamRecord // by teamRecordShelfDir, the oldest first
	loadedBytesByLimitedKey map[string]int           // bytes by signer; see maxLimitedKeyBytes

	missingKeyReported bool // the user was told that this workstation is missing the team's key
	readFailed         bool // FillSignerAndCommand has reported an error
}

// TeamRecords returns a reader for the team's records in d. It returns nil if d is nil, or if the plane has no team
// with a chain.
func (f *Finder) TeamRecords(d *localstate.Depot) *TeamRecords {
	if !f.Plane.Team().Mode().HasChain() || d == nil {
		return nil
	}
	return &TeamRecords{progress: f.Progress, team: f.Plane.Team(), machineKeys: f.Plane.MachineKeys(), depot: d,
		recordsByDir: map[string][]*teamRecord{}, loadedBytesByLimitedKey: map[string]int{}}
}

// Close closes the connections to the depot.
func (m *TeamRecords) Close() {
	if m != nil {
		m.depot.Close()
	}
}

func (m *TeamRecords) shelf() depot.Shelf { return m.depot.Shelf(string(m.team.Chain.IdentityDigest)) }

// loadBatches reads the records of the batches with these IDs.
func (m *TeamRecords) loadBatches(ctx context.Context, batches ...string) error {
	var dirs []string
	for _, batch := range batches {
		dirs = append(dirs, teamRecordShelfDir(m.team, batch))
	}
	return m.loadDirs(ctx, dirs)
}

func (m *TeamRecords) loadDirs(ctx context.Context, dirs []string) error {
	dirs = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(dirs))), func(dir string) bool {
		_, read := m.recordsByDir[dir]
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
		if record, err := m.decryptAndVerify(file); err != nil {
			m.reportRejectedRecord(err)
		} else {
			found = append(found, listedRecord{item, record})
		}
	})
	if err != nil {
		return localstate.WrapDepotError(err)
	}

	for _, dir := range dirs {
		m.recordsByDir[dir] = nil
	}

	slices.SortFunc(found, func(a, b listedRecord) int {
		return cmp.Or(a.StoredAt.Compare(b.StoredAt), cmp.Compare(a.Name, b.Name))
	})
	for _, listed := range found {
		dir := depot.ShelfDir(listed.Name)
		m.recordsByDir[dir] = append(m.recordsByDir[dir], listed.record)
	}

	return nil
}

// ClearCache frees the memory of the records that were read.
func (m *TeamRecords) ClearCache() {
	if m != nil {
		clear(m.recordsByDir)
		clear(m.loadedBytesByLimitedKey)
	}
}

func (m *TeamRecords) decryptAndVerify(file []byte) (*teamRecord, error) {
	opened, err := m.depot.DecryptionKey.Open(file)
	if err != nil {
		return nil, err
	}

	record, err := parseAndVerifyRecord(m.team, opened)
	if err != nil || mayRunAnyCommand(m.team, record.signerFingerprint) {
		return record, err
	}

	m.loadedBytesByLimitedKey[record.signerFingerprint] += len(opened)
	if m.loadedBytesByLimitedKey[record.signerFingerprint] > maxLimitedKeyBytes {
		name, _ := m.signerName(record)
		return nil, fmt.Errorf("the records of %s exceed %d MiB", name, maxLimitedKeyBytes>>20)
	}

	return record, nil
}

// ReadFailed reports whether FillSignerAndCommand could not read all records.
func (m *TeamRecords) ReadFailed() bool { return m != nil && m.readFailed }

func (m *TeamRecords) reportRejectedRecord(err error) {
	switch {
	case !errors.Is(err, depot.ErrNotRecipient) || m.depot.MissingTeamKeyHint == "":
		m.progress.Notef("fleet: ignoring a record in the depot: %s", err)
	case !m.missingKeyReported:
		m.missingKeyReported = true
		m.progress.Notef("fleet: cannot read the team's records: %s", m.depot.MissingTeamKeyHint)
	}
}

// ofOrder returns the oldest record that describes an order, or nil. The order's batch must be loaded already.
func (m *TeamRecords) ofOrder(o wire.OrderRecord) *teamRecord {
	if m == nil {
		return nil
	}
	records := m.recordsByDir[teamRecordShelfDir(m.team, o.Batch)]
	if i := slices.IndexFunc(records, func(candidate *teamRecord) bool { return candidate.matchesOrderAndEvidence(o) }); i >= 0 {
		return records[i]
	}
	return nil
}

// ofOrders returns the records that describe the orders, oldest first and without duplicates.
func (m *TeamRecords) ofOrders(orders []wire.OrderRecord) (records []*teamRecord) {
	for _, o := range orders {
		if found := m.ofOrder(o); found != nil && !slices.Contains(records, found) {
			records = append(records, found)
		}
	}
	slices.SortStableFunc(records, func(a, b *teamRecord) int { return a.SubmittedAt.Compare(b.SubmittedAt) })
	return records
}

// FillSignerAndCommand fills in each order's Signer, and its Argv if that is missing, from the team's records. If the depot
// fails, it prints a message, and later calls do nothing.
func (m *TeamRecords) FillSignerAndCommand(ctx context.Context, orders []wire.OrderRecord) {
	if m == nil || m.readFailed {
		return
	}

	var batches []string
	for _, o := range orders {
		if o.Batch != "" && !o.IsRelay {
			batches = append(batches, o.Batch)
		}
	}

	if err := m.loadBatches(ctx, batches...); err != nil {
		m.readFailed = true
		printDepotError(m.progress, "cannot read the team's records", err)
	}

	for i, o := range orders {
		if found := m.ofOrder(o); found != nil {
			orders[i].SignerName, _ = m.signerName(found)
			if len(o.Argv) == 0 {
				orders[i].Argv = found.Work.Argv
				orders[i].FetchPaths = found.Work.FetchPaths
			}
		} else {
			m.warnOfFalseRecords(o)
		}
	}
}

// warnOfFalseRecords warns about records that list this order but do not match what the machine says it ran. It reports
// each record once.
func (m *TeamRecords) warnOfFalseRecords(o wire.OrderRecord) {
	for _, record := range m.recordsByDir[teamRecordShelfDir(m.team, o.Batch)] {
		if record.listsOrder(o) && !record.mismatchReported {
			record.mismatchReported = true
			name, _ := m.signerName(record)
			m.progress.Notef("fleet: ignoring the record that %s signed for batch %s, because it does not match the order that ran", name, o.Batch)
		}
	}
}

// signerName returns the name of the member who has signed a record.
func (m *TeamRecords) signerName(of *teamRecord) (name string, removed bool) {
	if holder, _ := m.team.KeyHolder(of.signerFingerprint); holder != nil {
		return holder.Name, false
	}
	for _, former := range m.team.MemberList.FormerKeys {
		if former.Fingerprint == of.signerFingerprint {
			name = former.MemberName
		}
	}
	return name, true
}

// DisplayRecords returns the team's records for these orders, for display. Call FillSignerAndCommand with the orders first.
func (m *TeamRecords) DisplayRecords(orders []wire.OrderRecord) (records []wire.BatchRecord) {
	unconfirmed := map[*teamRecord]int{}
	for _, o := range orders {
		if found := m.ofOrder(o); found != nil && o.State == wire.OrderDone && !m.isEvidenceSigned(o) {
			unconfirmed[found]++
		}
	}

	for _, found := range m.ofOrders(orders) {
		r := found.toBatchRecord()
		r.Unconfirmed = unconfirmed[found]
		r.SignerName, r.KeyRemoved = m.signerName(found)
		records = append(records, r)
	}
	return records
}

func (m *TeamRecords) isEvidenceSigned(o wire.OrderRecord) bool {
	key, _ := m.machineKeys.SigningKey(o.Machine) // an unknown key verifies nothing
	return orderformat.Result{MachineID: o.Machine, OrderID: o.ID}.EvidenceSignedBy(key, o.ResultProof)
}

// toBatchRecord converts the record for display. The caller fills in the signer's name.
func (m *teamRecord) toBatchRecord() wire.BatchRecord {
	return wire.BatchRecord{OrderID: m.OrderID, KeyFingerprint: m.signerFingerprint, SignedAt: wire.Time{Time: m.SubmittedAt}, Argv: m.Work.Argv,
		OptionFlags: runFlagsOf(&m.Submission), SelectorFlags: selectorArgs(m.Filter), Scripts: scriptsOf(m.Work)}
}

// loadBatchesWithUploads reads the batches that have a record with an upload, and returns their IDs.
func (m *TeamRecords) loadBatchesWithUploads(ctx context.Context) (batches []string, err error) {
	items, err := m.shelf().List(ctx, recordsDir)
	if err != nil {
		return nil, err
	}

	var dirs []string
	for _, item := range items {
		if strings.HasSuffix(item.Name, uploadSuffix) {
			dirs = append(dirs, path.Dir(item.Name)+"/")
		}
	}

	err = m.loadDirs(ctx, dirs)
	for _, dir := range dirs {
		for _, found := range m.recordsByDir[dir] {
			batches = append(batches, found.BatchID)
		}
	}

	return slices.Compact(slices.Sorted(slices.Values(batches))), err
}

// printDepotError prints an error of the depot with its hint.
func printDepotError(progress Printer, what string, err error) {
	f := fault.Of(localstate.WrapDepotError(err))
	progress.Notef("fleet: %s", strings.TrimSuffix(fmt.Sprintf("%s: %s; %s", what, f.Msg, strings.ReplaceAll(f.Hint, "\n", "; ")), "; "))
}
