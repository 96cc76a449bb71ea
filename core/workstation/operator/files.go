package operator

import (
	"path/filepath"

	"fleet.example/fleet/core/protocol/wire"
)

// Work travels: a version of a release and a team's record bring it from other keys, also from limited ones. It must
// therefore never choose what this computer reads (R52, R53). Two types keep that apart:
//
//   - Work has only a FileName for each file. No function opens a FileName.
//   - Only LocalFiles are read. No document decodes into them. They come from the command line, or from a LocalRecord.

// FileName is the name under which a file arrives on a machine. It is not a path of this computer.
type FileName struct{ name wire.Exact }

func lastName(path wire.Exact) FileName { return FileName{wire.Exact(filepath.Base(string(path)))} }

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
