package operator

import (
	"cmp"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// Submission describes one command that was submitted to some machines of a batch. It has what a retry needs, except for
// the paths of files, and for the values of variables and standard input, which may be secrets.
type Submission struct {
	Batch     string    `json:"batch"`
	Submitter string    `json:"submitter"`
	At        time.Time `json:"at"`
	// FirstOrder is the ID of the orders in the first round of the batch, and Order is their ID in this submission.
	FirstOrder string `json:"stem"`
	Order      string `json:"order"`
	// Machines has the IDs of the machines whose orders the plane has, or may have. Missed lists the other selected
	// machines.
	Machines []string            `json:"machines"`
	Missed   []wire.MachinePlace `json:"missed,omitempty"`
	// Filter selected the machines. It is empty for --all, and nil if the person named them.
	Filter *wire.MachineFilter `json:"filter,omitempty"`
	Work   Work                `json:"work"`

	// Variables has the names of the variables, sorted. The digests cover their values and standard input, and are
	// empty if there are none.
	Variables       []string `json:"variables,omitempty"`
	Salt            []byte   `json:"salt,omitempty"`
	VariablesDigest []byte   `json:"variables_digest,omitempty"`
	InputDigest     []byte   `json:"input_digest,omitempty"`
}

// LocalRecord is this computer's record of a submission. Each record has a file of its own, so processes that add
// machines to the same batch need no lock. If several records name a machine, the latest one counts.
type LocalRecord struct {
	Submission
	// Files is empty if the files came from the depot.
	Files LocalFiles

	file string // empty until the record is kept
}

// storedRecord is the file of a LocalRecord. It has the paths in the place of Work.Files.
type storedRecord struct {
	Submission
	Work struct {
		Work
		Files []wire.Exact `json:"files,omitempty"`
	} `json:"work"`
}

func (r *LocalRecord) stored() storedRecord {
	stored := storedRecord{Submission: r.Submission}
	stored.Work.Work = r.Work
	stored.Work.Files = r.Files.paths
	if r.Files.Empty() {
		for _, name := range r.Work.Files {
			stored.Work.Files = append(stored.Work.Files, name.name)
		}
	}
	return stored
}

// record reads the paths only if all are absolute, and if the digest says which content they must have. A released fleet
// has copied the paths of a colleague's record into its own, and that colleague could leave out the digest.
func (stored *storedRecord) record(file string) *LocalRecord {
	r := &LocalRecord{Submission: stored.Submission, file: file}
	files := LocalFiles{stored.Work.Files}
	r.Work = stored.Work.Work
	r.Work.Files = files.Names()
	isRelative := func(path string) bool { return !filepath.IsAbs(path) }
	if r.Work.FilesSHA256 != "" && !slices.ContainsFunc(files.Paths(), isRelative) {
		r.Files = files
	}
	return r
}

// Work is a command and its options. It can come from another key, so it has no path of this computer. The fields that
// wire.Order has too mean the same here.
type Work struct {
	Argv      []wire.Exact `json:"argv"`
	Script    []byte       `json:"script,omitempty"`
	Workspace string       `json:"workspace,omitempty"`
	Dir       string       `json:"dir,omitempty"`
	TimeoutS  int64        `json:"timeout_s,omitempty"`
	Replaces  string       `json:"replaces,omitempty"`
	Alone     bool         `json:"alone,omitempty"`
	InTurn    bool         `json:"in_turn,omitempty"`
	Repair    bool         `json:"repair,omitempty"`
	NotBefore time.Time    `json:"not_before,omitzero"`
	// Files has the names of the files of --file, and FilesSHA256 the digest of their archive once it is uploaded.
	Files       []FileName   `json:"files,omitempty"`
	FilesSHA256 string       `json:"files_sha256,omitempty"`
	Fetch       []wire.Exact `json:"fetch,omitempty"` // see wire.OrderDepot
	// Phases makes a fleet without phases skip the whole record, so that it cannot retry a change without its undo.
	Phases *wire.OrderPhases `json:"phases,omitempty"`
	// Release is set if the work is a version of a release.
	Release *wire.ReleaseMark `json:"release,omitempty"`
	// Each is the name under which each machine gets its entry of --each.
	Each wire.Exact `json:"each,omitempty"`
	// Guarded is set if a limited key has chosen the files, and another key signs the work.
	Guarded bool `json:"guarded,omitempty"`
	// Until is the end of a window that the person chose. If it is zero, an order expires Life after it is signed.
	Until time.Time     `json:"until,omitzero"`
	Life  time.Duration `json:"life_ns,omitempty"`
}

// submissionPrefix begins the name of a submission's file, which is batch.ID.RANDOM.
const submissionPrefix = "batch."

// KeepSubmission writes the record. A second call for the same record replaces it.
func (p *Plane) KeepSubmission(s *LocalRecord) error {
	dir, err := p.subdir(submittedDir)
	if err != nil {
		return err
	}
	if s.file == "" {
		s.file = submissionPrefix + s.Batch + "." + rand.Text()
	}
	return writeJSON(filepath.Join(dir, s.file), s.stored())
}

// DropSubmission removes a record that KeepSubmission has written.
func (p *Plane) DropSubmission(s *LocalRecord) error {
	if s.file == "" {
		return nil
	}
	return durable.Remove(p.file(submittedDir, s.file))
}

// Submissions finds the local records of batches. It reads each file at most once, and skips files that it cannot
// read. It is not safe for concurrent use.
type Submissions struct {
	plane   *Plane
	files   map[string][]string // by the ID of the batch
	batches map[string][]*LocalRecord
	orders  map[submittedOrder]*LocalRecord
}

type submittedOrder struct{ submitter, machine, id string }

// Submissions returns the records that exist now.
func (p *Plane) Submissions() *Submissions {
	all := &Submissions{plane: p, files: map[string][]string{}, batches: map[string][]*LocalRecord{}, orders: map[submittedOrder]*LocalRecord{}}
	entries, _ := os.ReadDir(p.file(submittedDir)) // the directory exists only after the first submission
	for _, e := range entries {
		rest, isSubmission := strings.CutPrefix(e.Name(), submissionPrefix)
		if end := strings.LastIndexByte(rest, '.'); isSubmission && end > 0 {
			all.files[rest[:end]] = append(all.files[rest[:end]], e.Name())
		}
	}
	return all
}

// Of returns the submissions to the batches with this ID, the oldest first.
func (all *Submissions) Of(batch string) []*LocalRecord {
	if list, read := all.batches[batch]; read {
		return list
	}
	var list []*LocalRecord
	for _, name := range all.files[batch] {
		var s storedRecord
		if durable.ReadJSON(all.plane.file(submittedDir, name), &s) == nil && s.Batch == batch && len(s.Work.Argv) > 0 {
			list = append(list, s.record(name))
		}
	}
	slices.SortFunc(list, func(a, b *LocalRecord) int { return a.At.Compare(b.At) })
	for _, s := range list {
		for _, machine := range s.Machines {
			all.orders[submittedOrder{s.Submitter, machine, s.Order}] = s
		}
	}
	all.batches[batch] = list
	return list
}

// OfOrder returns the submission that made an order, or nil.
func (all *Submissions) OfOrder(o wire.OrderRecord) *LocalRecord {
	all.Of(cmp.Or(o.Batch, o.ID)) // a plane without batches leaves Batch empty, and the orders have the ID of the batch
	return all.orders[submittedOrder{o.Submitter, o.Machine, o.ID}]
}

// Command returns the command of an order, or nil if this computer does not know it. For a script, it returns the
// script's name and arguments.
func (all *Submissions) Command(o wire.OrderRecord) []wire.Exact {
	if s := all.OfOrder(o); s != nil {
		return s.Work.Argv
	}
	return all.plane.orderCommand(o.Machine, o.ID)
}
