package order

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/depot/filearchive"
)

// moveWithoutOverwriting moves a file or a tree to a path that may exist. It replaces nothing and follows no link there. It
// returns the paths that have other content already.
func moveWithoutOverwriting(from, to string) (differing []string, err error) {
	have, err := os.Lstat(to)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, os.Rename(from, to)
	}
	if err != nil {
		return nil, err
	}

	got, err := os.Lstat(from)
	switch {
	case err != nil:
		return nil, err
	case have.IsDir() && got.IsDir():
		return moveDirEntries(from, to)
	case have.Mode().IsRegular() && got.Mode().IsRegular() && have.Size() == got.Size():
		if same, err := sameContent(from, to); same || err != nil {
			return nil, err
		}
	}

	return []string{to}, nil
}

func moveDirEntries(from, to string) (differing []string, err error) {
	entries, err := os.ReadDir(from)
	if err != nil {
		return nil, err
	}

	heldBack := map[string]bool{} // databases
	for _, entry := range entries {
		if !entry.Type().IsRegular() || filearchive.DatabaseOf(entry.Name()) != "" {
			continue
		}
		if others := otherDatabaseState(filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())); len(others) > 0 {
			heldBack[entry.Name()] = true
			differing = append(differing, others...)
		}
	}

	for _, entry := range entries {
		if heldBack[entry.Name()] || heldBack[filearchive.DatabaseOf(entry.Name())] {
			continue
		}

		more, err := moveWithoutOverwriting(filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name()))
		if err != nil {
			return nil, err
		}
		differing = append(differing, more...)
	}

	return differing, nil
}

// otherDatabaseState returns the files at "to" that belong to another state of the SQLite database at "from". Mixing two states
// would destroy rows.
func otherDatabaseState(from, to string) (others []string) {
	sources, targets := databaseWithLogs(from), databaseWithLogs(to)
	if !filearchive.IsSQLite(os.Open, sources...) {
		return nil
	}

	for i, target := range targets {
		have, err := os.Lstat(target)
		if err != nil {
			continue
		}
		if target != to && have.Size() == 0 { // a reader can leave an empty companion behind
			continue
		}
		if !have.Mode().IsRegular() {
			others = append(others, target)
		} else if same, _ := sameContent(sources[i], target); !same {
			others = append(others, target)
		}
	}
	return others
}

// databaseWithLogs returns the files that hold a database's state. SQLite rebuilds any other companion.
func databaseWithLogs(database string) []string {
	return append([]string{database}, filearchive.LogsOf(database)...)
}

func sameContent(a, b string) (bool, error) {
	first, err := digestOfFile(a)
	if err != nil {
		return false, err
	}
	second, err := digestOfFile(b)
	return bytes.Equal(first, second), err
}

func digestOfFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	h := sha256.New()
	_, err = io.Copy(h, file)
	return h.Sum(nil), err
}
