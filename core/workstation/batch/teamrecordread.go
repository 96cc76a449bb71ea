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
func (t *TeamRecords) Close() {
	if t != nil {
		t.depot.Close()
	}
}

func (t *TeamRecords) shelf() depot.Shelf { return t.depot.Shelf(string(t.team.Chain.IdentityDigest)) }

// loadBatches reads the records of the batches with these IDs.
func (t *TeamRecords) loadBatches(ctx context.Context, batches ...string) error {
	var dirs []string
	for _, batch := range batches {
		dirs = append(dirs, teamRecordShelfDir(t.team, batch))
	}
	return t.loadDirs(ctx, dirs)
}

func (t *TeamRecords) loadDirs(ctx context.Context, dirs []string) error {
	dirs = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(dirs))), func(dir string) bool {
		_, read := t.recordsByDir[dir]
		return read
	})

	ctx, cancel := context.WithTimeout(ctx, recordReadTimeout+time.Duration(len(dirs))*recordReadPerBatch)
	defer cancel()

	type listedRecord struct {
		depot.ShelfItem
		record *teamRecord
	}

	var found []listedRecord
	err := depot.ReadMany(ctx, t.shelf(), dirs, func(item depot.ShelfItem, file []byte) {
		if record, err := t.decryptAndVerify(file); err != nil {
			t.reportRejectedRecord(err)
		} else {
			found = append(found, listedRecord{item, record})
		}
	})
	if err != nil {
		return localstate.WrapDepotError(err)
	}

	for _, dir := range dirs {
		t.recordsByDir[dir] = nil
	}

	slices.SortFunc(found, func(a, b listedRecord) int {
		return cmp.Or(a.StoredAt.Compare(b.StoredAt), cmp.Compare(a.Name, b.Name))
	})
	for _, listed := range found {
		dir := depot.ShelfDir(listed.Name)
		t.recordsByDir[dir] = append(t.recordsByDir[dir], listed.record)
	}

	return nil
}

// ClearCache frees the memory of the records that were read.
func (t *TeamRecords) ClearCache() {
	if t != nil {
		clear(t.recordsByDir)
		clear(t.loadedBytesByLimitedKey)
	}
}

func (t *TeamRecords) decryptAndVerify(file []byte) (*teamRecord, error) {
	opened, err := t.depot.DecryptionKey.Open(file)
	if err != nil {
		return nil, err
	}

	record, err := parseAndVerifyRecord(t.team, opened)
	if err != nil || mayRunAnyCommand(t.team, record.signerFingerprint) {
		return record, err
	}

	t.loadedBytesByLimitedKey[record.signerFingerprint] += len(opened)
	if t.loadedBytesByLimitedKey[record.signerFingerprint] > maxLimitedKeyBytes {
		name, _ := t.signerName(record)
		return nil, fmt.Errorf("the records of %s exceed %d MiB", name, maxLimitedKeyBytes>>20)
	}

	return record, nil
}

// ReadFailed reports whether FillSignerAndCommand could not read all records.
func (t *TeamRecords) ReadFailed() bool { return t != nil && t.readFailed }

func (t *TeamRecords) reportRejectedRecord(err error) {
	switch {
	case !errors.Is(err, depot.ErrNotRecipient) || t.depot.MissingTeamKeyHint == "":
		t.progress.Notef("fleet: ignoring a record in the depot: %s", err)
	case !t.missingKeyReported:
		t.missingKeyReported = true
		t.progress.Notef("fleet: cannot read the team's records: %s", t.depot.MissingTeamKeyHint)
	}
}

// ofOrder returns the oldest record that describes an order, or nil. The order's batch must be loaded already.
func (t *TeamRecords) ofOrder(o wire.OrderRecord) *teamRecord {
	if t == nil {
		return nil
	}
	records := t.recordsByDir[teamRecordShelfDir(t.team, o.Batch)]
	if i := slices.IndexFunc(records, func(candidate *teamRecord) bool { return candidate.matchesOrderAndEvidence(o) }); i >= 0 {
		return records[i]
	}
	return nil
}

// ofOrders returns the records that describe the orders, oldest first and without duplicates.
func (t *TeamRecords) ofOrders(orders []wire.OrderRecord) (records []*teamRecord) {
	for _, o := range orders {
		if found := t.ofOrder(o); found != nil && !slices.Contains(records, found) {
			records = append(records, found)
		}
	}
	slices.SortStableFunc(records, func(a, b *teamRecord) int { return a.SubmittedAt.Compare(b.SubmittedAt) })
	return records
}

// FillSignerAndCommand fills in each order's Signer, and its Argv if that is missing, from the team's records. If the depot
// fails, it prints a message, and later calls do nothing.
func (t *TeamRecords) FillSignerAndCommand(ctx context.Context, orders []wire.OrderRecord) {
	if t == nil || t.readFailed {
		return
	}

	var batches []string
	for _, o := range orders {
		if o.Batch != "" && !o.IsRelay {
			batches = append(batches, o.Batch)
		}
	}

	if err := t.loadBatches(ctx, batches...); err != nil {
		t.readFailed = true
		printDepotError(t.progress, "cannot read the team's records", err)
	}

	for i, o := range orders {
		if found := t.ofOrder(o); found != nil {
			orders[i].SignerName, _ = t.signerName(found)
			if len(o.Argv) == 0 {
				orders[i].Argv = found.Work.Argv
				orders[i].FetchPaths = found.Work.FetchPaths
			}
		} else {
			t.warnOfFalseRecords(o)
		}
	}
}

// warnOfFalseRecords warns about records that list this order but do not match what the machine says it ran. It reports
// each record once.
func (t *TeamRecords) warnOfFalseRecords(o wire.OrderRecord) {
	for _, record := range t.recordsByDir[teamRecordShelfDir(t.team, o.Batch)] {
		if record.listsOrder(o) && !record.mismatchReported {
			record.mismatchReported = true
			name, _ := t.signerName(record)
			t.progress.Notef("fleet: ignoring the record that %s signed for batch %s, because it does not match the order that ran", name, o.Batch)
		}
	}
}

// signerName returns the name of the member who has signed a record.
func (t *TeamRecords) signerName(of *teamRecord) (name string, removed bool) {
	if holder, _ := t.team.KeyHolder(of.signerFingerprint); holder != nil {
		return holder.Name, false
	}
	for _, former := range t.team.MemberList.FormerKeys {
		if former.Fingerprint == of.signerFingerprint {
			name = former.MemberName
		}
	}
	return name, true
}

// DisplayRecords returns the team's records for these orders, for display. Call FillSignerAndCommand with the orders first.
func (t *TeamRecords) DisplayRecords(orders []wire.OrderRecord) (records []wire.BatchRecord) {
	unconfirmed := map[*teamRecord]int{}
	for _, o := range orders {
		if found := t.ofOrder(o); found != nil && o.State == wire.OrderDone && !t.isEvidenceSigned(o) {
			unconfirmed[found]++
		}
	}

	for _, found := range t.ofOrders(orders) {
		r := found.toBatchRecord()
		r.Unconfirmed = unconfirmed[found]
		r.SignerName, r.KeyRemoved = t.signerName(found)
		records = append(records, r)
	}
	return records
}

func (t *TeamRecords) isEvidenceSigned(o wire.OrderRecord) bool {
	key, _ := t.machineKeys.SigningKey(o.Machine) // an unknown key verifies nothing
	return orderformat.Result{MachineID: o.Machine, OrderID: o.ID}.EvidenceSignedBy(key, o.ResultProof)
}

// toBatchRecord converts the record for display. The caller fills in the signer's name.
func (r *teamRecord) toBatchRecord() wire.BatchRecord {
	return wire.BatchRecord{OrderID: r.OrderID, KeyFingerprint: r.signerFingerprint, SignedAt: wire.Time{Time: r.SubmittedAt}, Argv: r.Work.Argv,
		OptionFlags: runFlagsOf(&r.Submission), SelectorFlags: selectorArgs(r.Filter), Scripts: scriptsOf(r.Work)}
}

// loadBatchesWithUploads reads the batches that have a record with an upload, and returns their IDs.
func (t *TeamRecords) loadBatchesWithUploads(ctx context.Context) (batches []string, err error) {
	items, err := t.shelf().List(ctx, recordsDir)
	if err != nil {
		return nil, err
	}

	var dirs []string
	for _, item := range items {
		if strings.HasSuffix(item.Name, uploadSuffix) {
			dirs = append(dirs, path.Dir(item.Name)+"/")
		}
	}

	err = t.loadDirs(ctx, dirs)
	for _, dir := range dirs {
		for _, found := range t.recordsByDir[dir] {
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
