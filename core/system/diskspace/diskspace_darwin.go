package diskspace

import "golang.org/x/sys/unix"

const readOnly = unix.MNT_RDONLY

func blockSize(st *unix.Statfs_t) uint64 { return uint64(st.Bsize) }
