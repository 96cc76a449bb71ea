package collection

import (
	"cmp"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
)

const (
	headBytes = 512
	// maxLongerFiles is how many files are read to see whether one of them continues some former content.
	maxLongerFiles = 8
)

// pruneKept deletes the former content that lives on in another file, as after a rename. A failure only costs space.
func (s *saver) pruneKept() {
	if !s.exists(s.keepDir) {
		return
	}

	placed := s.placedFiles()
	find := s.finder(s.keepDir)
	s.eachFile(s.keepDir, func(kept string, _ fs.FileInfo) {
		content, err := s.digest(kept)
		if err != nil {
			return
		}

		others := []string{find(content)}
		others = append(others, placed.longerThan(s.head(kept), content.Size)...) // it may have grown before its rename
		if slices.ContainsFunc(others, func(other string) bool { return s.copyStart(other, content, io.Discard) == nil }) {
			s.removeWithEmptyDirs(kept)
		}
	})
}

func (s *saver) removeWithEmptyDirs(name string) {
	for name != replacedDir && s.root.Remove(name) == nil {
		name = path.Dir(name)
	}
}

// head returns the first bytes of a file, or nothing.
func (s *saver) head(name string) string {
	file, err := s.openRegular(name)
	if err != nil {
		return ""
	}
	defer file.Close()
	head, _ := io.ReadAll(io.LimitReader(file, headBytes))
	return string(head)
}

type headedFile struct {
	name, head string
	size       int64
}

// filesByHead is sorted by head, and then from large to small.
type filesByHead []headedFile

func (s *saver) placedFiles() filesByHead {
	var files filesByHead
	for name, isPlaced := range s.isPlaced {
		if file := path.Join(s.machine.Dir, name); isPlaced {
			files = append(files, headedFile{file, s.head(file), s.entries[name].Size})
		}
	}

	slices.SortFunc(files, func(a, b headedFile) int {
		return cmp.Or(strings.Compare(a.head, b.head), cmp.Compare(b.size, a.size))
	})
	return files
}

// longerThan names some files that begin with this head and exceed this size. Its cost does not depend on how many begin alike.
func (files filesByHead) longerThan(head string, size int64) (names []string) {
	first, _ := slices.BinarySearchFunc(files, head, func(f headedFile, head string) int { return strings.Compare(f.head, head) })
	for _, f := range files[first:min(first+maxLongerFiles, len(files))] {
		if strings.HasPrefix(f.head, head) && f.size > size {
			names = append(names, f.name)
		}
	}
	return names
}
