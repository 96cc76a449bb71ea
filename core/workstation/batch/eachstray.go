package batch

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
)

// FileNames returns the names in the directory, or nil if it cannot be read.
func (d EachDir) FileNames() (names []string) {
	files, _ := os.ReadDir(string(d)) // Name has reported the error
	for _, file := range files {
		names = append(names, file.Name())
	}
	return names
}

// lacksExactName reports whether dir has no file with exactly this name. Opening the file is not enough, because on a
// case-insensitive file system, machine K1 would get the file k1.
func lacksExactName(dir fs.FS, name string) bool {
	if _, err := fs.Lstat(dir, name); err != nil {
		return errors.Is(err, fs.ErrNotExist) // the caller reports any other error when it reads the entry
	}

	otherCase := strings.ToUpper(name)
	if otherCase == name {
		otherCase = strings.ToLower(name)
	}

	// Listing the directory for each of many machines is slow, so do it only if the disk may ignore case.
	if _, err := fs.Lstat(dir, otherCase); err != nil || otherCase == name {
		return false
	}

	entries, _ := fs.ReadDir(dir, ".")
	return !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == name })
}
