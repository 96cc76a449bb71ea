package diskspace

import (
	"cmp"

	"golang.org/x/sys/unix"
)

const readOnly = unix.ST_RDONLY

// blockSize returns the unit of the block counts. Bsize is only the preferred size of a transfer: see statfs(2).
func blockSize(st *unix.Statfs_t) uint64 { return uint64(cmp.Or(st.Frsize, st.Bsize)) }
