//go:build !portable

package outputspool

import (
	"os"

	"golang.org/x/sys/unix"
)

// preallocate allocates n bytes of disk space for f without changing its length. It ignores errors, because
// some file systems do not support preallocation.
func preallocate(f *os.File, n int64) {
	unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, n)
}
