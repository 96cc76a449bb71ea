package batch

import (
	"cmp"
	"crypto/rand"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
)

// Store holds this workstation's records, tickets and uploads for the batches that it submitted. The plane cannot read
// orders, so fleet needs these records to show or retry a command. A Store is safe for concurrent use.
type Store struct {
	plane       *localstate.Plane
	dirs        localstate.BatchDirs
	ticketCache ticketIndex
}

// NewStore returns the store in a plane's state.
func NewStore(p *localstate.Plane) *Store { return &Store{plane: p, dirs: p.BatchDirs()} }

// LocalRecord is this workstation's record of a submission. Each record has a file of its own, so processes that add
// machines to the same batch need no lock. If several records name a machine, the latest one counts.
type LocalRecord struct {
	Submission
	// Files holds the local paths of the --file files. It is empty if the submission reused files that were already in
	// the depot.
	Files LocalFiles

	fileName string // empty until the record is written
}

// storedRecord is the on-disk form of a LocalRecord. It stores full local paths where Work.Files has only names.
type storedRecord struct {
	Submission
	Work struct {
		orderspec.Work
		Files []wire.Exact `json:"files,omitempty"`
	} `json:"work"`
}

func (r *LocalRecord) toStored() storedRecord {
	stored := storedRecord{Submission: r.Submission}
	stored.Work.Work = r.Work
	stored.Work.Files = r.Files.paths
	if r.Files.IsEmpty() {
		for _, name := range r.Work.Files {
			stored.Work.Files = append(stored.Work.Files, wire.Exact(name.String()))
		}
	}
	return stored
}

// toLocalRecord converts a stored record back to a LocalRecord.
//
// It trusts the stored paths only if they are all absolute and the record has a digest of their content. Older versions
// of fleet copied paths from a colleague's record into the local one. Without the digest, that colleague could make a
// retry upload any file from this workstation.
func (stored *storedRecord) toLocalRecord(file string) *LocalRecord {
	r := &LocalRecord{Submission: stored.Submission, fileName: file}
	files := LocalFiles{stored.Work.Files}
	r.Work = stored.Work.Work
	r.Work.Files = files.BaseNames()
	isRelative := func(path string) bool { return !filepath.IsAbs(path) }
	if r.Work.FilesSHA256 != "" && !slices.ContainsFunc(files.Paths(), isRelative) {
		r.Files = files
	}
	return r
}

// recordPrefix begins the name of a record's file, which is batch.ID.RANDOM.
const recordPrefix = "batch."

// saveRecord writes the record. A second call for the same record replaces it.
func (s *Store) saveRecord(r *LocalRecord) error {
	if r.fileName == "" {
		r.fileName = recordPrefix + r.BatchID + "." + rand.Text()
	}
	return s.dirs.Records.WriteJSON(r.fileName, r.toStored())
}

// deleteRecord removes a record that saveRecord has written.
func (s *Store) deleteRecord(r *LocalRecord) error {
	if r.fileName == "" {
		return nil
	}
	return durable.Remove(s.dirs.Records.Path(r.fileName))
}

// LocalRecords finds the local records of batches. It reads each file at most once, and skips files that it cannot
// read. It is not safe for concurrent use.
type LocalRecords struct {
	store        *Store
	filesByBatch map[string][]string // by the ID of the batch
	byBatch      map[string][]*LocalRecord
	byOrder      map[submittedOrder]*LocalRecord
}

type submittedOrder struct{ submitter, machine, id string }

// IndexRecords returns an index of the local records. It does not see records that are written later.
func (s *Store) IndexRecords() *LocalRecords {
	all := &LocalRecords{store: s, filesByBatch: map[string][]string{}, byBatch: map[string][]*LocalRecord{}, byOrder: map[submittedOrder]*LocalRecord{}}
	for _, name := range s.dirs.Records.FileNames() {
		rest, isRecord := strings.CutPrefix(name, recordPrefix)
		if end := strings.LastIndexByte(rest, '.'); isRecord && end > 0 {
			all.filesByBatch[rest[:end]] = append(all.filesByBatch[rest[:end]], name)
		}
	}
	return all
}

// OfBatch returns the records of all batches with this ID, oldest first.
func (all *LocalRecords) OfBatch(batch string) []*LocalRecord {
	if list, read := all.byBatch[batch]; read {
		return list
	}

	var list []*LocalRecord
	for _, name := range all.filesByBatch[batch] {
		var s storedRecord
		// A retry must not lose an option that this fleet does not know.
		if durable.ReadJSONStrict(all.store.dirs.Records.Path(name), &s) == nil && s.BatchID == batch && len(s.Work.Argv) > 0 {
			list = append(list, s.toLocalRecord(name))
		}
	}

	slices.SortFunc(list, func(a, b *LocalRecord) int { return a.SubmittedAt.Compare(b.SubmittedAt) })
	for _, s := range list {
		for _, machine := range s.OrderedMachineIDs {
			all.byOrder[submittedOrder{s.Submitter, machine, s.OrderID}] = s
		}
	}

	all.byBatch[batch] = list
	return list
}

// OfOrder returns the record of the submission that made an order, or nil.
func (all *LocalRecords) OfOrder(o wire.OrderRecord) *LocalRecord {
	all.OfBatch(cmp.Or(o.Batch, o.ID)) // a plane without batches leaves Batch empty, and the orders have the ID of the batch
	return all.byOrder[submittedOrder{o.Submitter, o.Machine, o.ID}]
}

// Command returns the command of an order, or nil if this workstation does not know it. For a script, it returns the
// script's name and arguments.
func (all *LocalRecords) Command(o wire.OrderRecord) []wire.Exact {
	if s := all.OfOrder(o); s != nil {
		return s.Work.Argv
	}
	return all.store.readLegacyCommand(o.Machine, o.ID)
}

// legacyOrderCommand is the content of a file named MACHINE.ID, in which older versions of fleet stored one order's command.
type legacyOrderCommand struct {
	ID   string       `json:"id"`
	Argv []wire.Exact `json:"argv"`
}

// readLegacyCommand returns the command that an older version of fleet stored for an order, or nil.
func (s *Store) readLegacyCommand(machine, id string) []wire.Exact {
	if !wire.IsMachineID(machine) || !wire.IsOrderID(id) {
		return nil
	}
	var kept legacyOrderCommand
	// Check the stored ID too, because on some file systems two IDs that differ only in letter case map to the same
	// file.
	if durable.ReadJSON(s.dirs.Records.Path(machine+"."+id), &kept) != nil || kept.ID != id {
		return nil
	}
	return kept.Argv
}
