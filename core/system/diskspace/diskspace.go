// Package diskspace reports how full a file system is. It sets no limits: callers decide how much they need.
package diskspace

import (
	"math"

	"golang.org/x/sys/unix"
)

// Disk describes a file system. A total of zero means that it has no such limit, or does not report it.
type Disk struct {
	FreeBytes, TotalBytes   int64 // FreeBytes excludes what is reserved for root
	FreeInodes, TotalInodes int64
	ReadOnly                bool
}

// Of describes the file system that contains path. On an error, it returns the zero value.
func Of(path string) (Disk, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return Disk{}, err
	}
	return fromStat(&st), nil
}

func fromStat(st *unix.Statfs_t) Disk {
	return Disk{
		FreeBytes: saturatingProduct(st.Bavail, blockSize(st)), TotalBytes: saturatingProduct(st.Blocks, blockSize(st)),
		FreeInodes: saturatingProduct(st.Ffree, 1), TotalInodes: saturatingProduct(st.Files, 1),
		ReadOnly: st.Flags&readOnly != 0,
	}
}

// saturatingProduct caps its result, because some network file systems report the largest number to mean "unlimited". The result
// leaves room for sums.
func saturatingProduct(count, size uint64) int64 {
	const most = math.MaxInt64 / 4
	return int64(min(count, most/max(size, 1)) * size)
}

// FreeBytesBelow reports whether fewer than n bytes are known to be free.
func (d Disk) FreeBytesBelow(n int64) bool { return d.TotalBytes > 0 && d.FreeBytes < n }

// FreeInodesBelow reports whether fewer than n inodes are known to be free.
func (d Disk) FreeInodesBelow(n int64) bool { return d.TotalInodes > 0 && d.FreeInodes < n }

// IsLowOnInodes reports whether a server should warn. It compares with the total, because a disk that was formatted
// for large files has few inodes even when it is empty.
func (d Disk) IsLowOnInodes() bool { return d.FreeInodesBelow(min(d.TotalInodes/5, 200_000)) }
