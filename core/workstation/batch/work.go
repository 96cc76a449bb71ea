package batch

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// Work travels: a version of a release and a team's record bring it from other keys, also from limited ones. It must
// therefore never choose what this computer reads (R52, R53). Two types keep that apart:
//
//   - Work has only a orderspec.FileName for each file. No function opens a orderspec.FileName.
//   - Only LocalFiles are read. No document decodes into them. They come from the command line, or from a LocalRecord.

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
	Work   orderspec.Work      `json:"work"`

	// Variables has the names of the variables, sorted. The digests cover their values and standard input, and are
	// empty if there are none.
	Variables       []string `json:"variables,omitempty"`
	Salt            []byte   `json:"salt,omitempty"`
	VariablesDigest []byte   `json:"variables_digest,omitempty"`
	InputDigest     []byte   `json:"input_digest,omitempty"`
}

// LocalFiles are files and directories of this computer that its user has chosen to send. The zero value has none.
type LocalFiles struct{ paths []wire.Exact }

// ChooseFiles returns the files at these absolute paths. The paths must never come from a document or from the plane.
func ChooseFiles(paths ...string) LocalFiles {
	var files LocalFiles
	for _, path := range paths {
		files.paths = append(files.paths, wire.Exact(path))
	}
	return files
}

// Empty reports whether there are no files.
func (f LocalFiles) Empty() bool { return len(f.paths) == 0 }

// Paths returns the absolute paths.
func (f LocalFiles) Paths() (paths []string) {
	for _, path := range f.paths {
		paths = append(paths, string(path))
	}
	return paths
}

// Names returns the value of Work.Files.
func (f LocalFiles) Names() (names []orderspec.FileName) {
	for _, path := range f.paths {
		names = append(names, orderspec.LastName(path))
	}
	return names
}
