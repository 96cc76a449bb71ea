package batch

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// A Work can come from a release or a team's record that someone else wrote, possibly with a limited key. If it could hold
// local paths, that author could make a colleague's fleet upload ~/.ssh/id_ed25519 (R52, R53). Two types prevent this:
//
//   - Work holds only an orderspec.FileName for each file, and no function opens a FileName.
//   - fleet reads only LocalFiles, which cannot be decoded from a document. They come from the command line or a LocalRecord.

// Submission describes one command that was submitted to some machines of a batch. It holds everything that a retry
// needs, except local file paths, and the variable values and standard input, which may be secret.
type Submission struct {
	BatchID     string    `json:"batch"`
	Submitter   string    `json:"submitter"`
	SubmittedAt time.Time `json:"at"`
	// FirstRoundOrderID is the ID of the orders in the first round of the batch, and OrderID is their ID in this submission.
	FirstRoundOrderID string `json:"stem"`
	OrderID           string `json:"order"`
	// OrderedMachineIDs holds the IDs of the machines whose orders the plane accepted, or may have accepted. MissedMachines
	// lists the selected machines that got no order.
	OrderedMachineIDs []string              `json:"machines"`
	MissedMachines    []wire.MachineSortKey `json:"missed,omitempty"`
	// Filter selected the machines. It is empty for --all, and nil if the user named them.
	Filter *wire.MachineFilter `json:"filter,omitempty"`
	Work   orderspec.Work      `json:"work"`

	// VariableNames has the names of the variables, sorted. The digests cover their values and standard input, and are
	// empty if there are none.
	VariableNames   []string `json:"variables,omitempty"`
	Salt            []byte   `json:"salt,omitempty"`
	VariablesDigest []byte   `json:"variables_digest,omitempty"`
	InputDigest     []byte   `json:"input_digest,omitempty"`
}

// LocalFiles holds the paths of files and directories that this workstation's user chose to send. The zero value is
// empty.
type LocalFiles struct{ paths []wire.Exact }

// NewLocalFiles returns the files at these absolute paths. The paths must never come from a document or from the plane.
func NewLocalFiles(paths ...string) LocalFiles {
	var files LocalFiles
	for _, path := range paths {
		files.paths = append(files.paths, wire.Exact(path))
	}
	return files
}

// IsEmpty reports whether there are no files.
func (f LocalFiles) IsEmpty() bool { return len(f.paths) == 0 }

// Paths returns the absolute paths.
func (f LocalFiles) Paths() (paths []string) {
	for _, path := range f.paths {
		paths = append(paths, string(path))
	}
	return paths
}

// BaseNames returns the files' base names, for Work.Files.
func (f LocalFiles) BaseNames() (names []orderspec.FileName) {
	for _, path := range f.paths {
		names = append(names, orderspec.BaseName(path))
	}
	return names
}
