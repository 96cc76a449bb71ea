//go:build !portable

package bolt

import (
	"os"

	"golang.org/x/sys/unix"
)

// preallocate allocates disk blocks for a range of a file, without changing the file's size.
func preallocate(f *os.File, offset, length int64) error {
	return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, offset, length)
}
