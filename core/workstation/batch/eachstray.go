package batch

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// systemFiles are those that file managers leave in any directory.
var systemFiles = []string{".DS_Store", "Thumbs.db", "desktop.ini"}

// IsStray reports whether a name in the directory of --each comes from a program, as .git does.
func IsStray(name string) bool {
	return strings.HasPrefix(name, ".") || slices.Contains(systemFiles, name)
}

func (d EachDir) names() (names []string) {
	files, _ := os.ReadDir(string(d)) // Name has reported the error
	for _, file := range files {
		names = append(names, file.Name())
	}
	return names
}

// SameEntry reports whether two results of EachDir.Archive have the same content. Of a mode it compares only the owner's
// executable bit, as git does, because the rest comes from a person's umask.
func SameEntry(x, y []byte) bool {
	first, errFirst := entryFiles(x)
	second, errSecond := entryFiles(y)
	return errFirst == nil && errSecond == nil && slices.Equal(first, second)
}

type entryFile struct {
	path, link, content string
	kind                byte
	executable          bool
}

func entryFiles(archive []byte) (files []entryFile, _ error) {
	reader := tar.NewReader(bytes.NewReader(archive))
	contents := io.LimitReader(reader, wire.MaxOrderEach) // a sparse file is longer than its archive
	for {
		header, err := reader.Next()
		if err == io.EOF {
			return files, nil
		}
		if err != nil {
			return nil, err
		}
		content, err := io.ReadAll(contents)
		if err != nil {
			return nil, err
		}
		_, below, _ := strings.Cut(header.Name, "/")
		if !slices.Contains(systemFiles, path.Base(below)) {
			files = append(files, entryFile{below, header.Linkname, string(content), header.Typeflag, header.Mode&0o100 != 0})
		}
	}
}

// lacks reports whether the directory has no entry with exactly this name. A disk that ignores case would open k1 for K1.
func lacks(dir fs.FS, name string) bool {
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
