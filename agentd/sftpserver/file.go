package sftpserver

import (
	"io/fs"
	"os"
)

// file is an open file or directory.
type file struct {
	*os.File
	isDir   bool
	appends bool
	// unlisted holds the names that were read from a directory, and not sent yet.
	unlisted []string
}

func (f *file) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(p, offset)
	return n, statusError(err)
}

func (f *file) WriteAt(p []byte, offset int64) (n int, err error) {
	if f.appends {
		n, err = f.Write(p)
	} else {
		n, err = f.File.WriteAt(p, offset)
	}
	return n, statusError(err)
}

// ListAt returns the next entries. It leaves out those that it cannot examine, such as the mount point of a dead share.
// It returns at least one unless the directory has ended, because clients take an empty list for the end.
func (f *file) ListAt(to []fs.FileInfo, _ int64) (n int, err error) {
	for n < len(to) {
		if len(f.unlisted) == 0 {
			if f.unlisted, err = f.Readdirnames(len(to)); len(f.unlisted) == 0 {
				break
			}
		}

		info, err := os.Lstat(f.Name() + "/" + f.unlisted[0])
		f.unlisted = f.unlisted[1:]
		if err == nil {
			to[n] = info
			n++
		}
	}

	if n > 0 {
		return n, nil
	}
	return 0, statusError(err)
}

// entry is the list that answers a request about one file.
type entry struct{ fs.FileInfo }

func (e entry) ListAt(to []fs.FileInfo, _ int64) (int, error) {
	return copy(to, []fs.FileInfo{e.FileInfo}), nil
}
