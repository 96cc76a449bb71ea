package filecopy

import (
	"os"

	"golang.org/x/sys/unix"
)

func flushFileSystem(dir *os.File) error { return unix.Syncfs(int(dir.Fd())) }

// flushInOrder makes the content of a file reach the disk before any later change does.
func flushInOrder(file *os.File) error { return file.Sync() }
