package tree

import (
	"os"

	"golang.org/x/sys/unix"
)

func flushFileSystem(dir *os.File) error { return unix.Syncfs(int(dir.Fd())) }
