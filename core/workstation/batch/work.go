package batch

import (
	"path/filepath"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Work travels: a version of a release and a team's record bring it from other keys, also from limited ones. It must
// therefore never choose what this computer reads (R52, R53). Two types keep that apart:
//
//   - Work has only a FileName for each file. No function opens a FileName.
//   - Only LocalFiles are read. No document decodes into them. They come from the command line, or from a LocalRecord.

// Work is a command and its options. It can come from another key, so it has no path of this computer. The fields that
// wire.Order has too mean the same here.
type Work struct {
	Argv      []wire.Exact     `json:"argv"`
	Script    []byte           `json:"script,omitempty"`
	Workspace string           `json:"workspace,omitempty"`
	Dir       string           `json:"dir,omitempty"`
	TimeoutS  int64            `json:"timeout_s,omitempty"`
	Replaces  string           `json:"replaces,omitempty"`
	Alone     bool             `json:"alone,omitempty"`
	InTurn    bool             `json:"in_turn,omitempty"`
	Repair    bool             `json:"repair,omitempty"`
	NotBefore time.Time        `json:"not_before,omitzero"`
	Window    wire.DailyWindow `json:"window,omitzero"`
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
	// GuardFiles is set if a limited key has chosen the files, and another key signs the work.
	GuardFiles bool `json:"guarded,omitempty"`
	// Until is an expiry time that the person chose. If it is zero, an order expires Life after it is signed.
	Until time.Time     `json:"until,omitzero"`
	Life  time.Duration `json:"life_ns,omitempty"`
}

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

// FileName is the name under which a file arrives on a machine. It is not a path of this computer.
type FileName struct{ name wire.Exact }

// lastName returns an empty name for the root directory, so that no name is an absolute path.
func lastName(path wire.Exact) FileName {
	name := strings.TrimPrefix(filepath.Base(string(path)), "/")
	return FileName{wire.Exact(name)}
}

// String returns the name, for people.
func (n FileName) String() string { return string(n.name) }

// MarshalJSON implements json.Marshaler.
func (n FileName) MarshalJSON() ([]byte, error) { return n.name.MarshalJSON() }

// UnmarshalJSON implements json.Unmarshaler. It keeps only the last name of a path.
func (n *FileName) UnmarshalJSON(text []byte) error {
	var path wire.Exact
	err := path.UnmarshalJSON(text)
	*n = lastName(path)
	return err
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
func (f LocalFiles) Names() (names []FileName) {
	for _, path := range f.paths {
		names = append(names, lastName(path))
	}
	return names
}
