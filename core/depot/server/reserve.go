package server

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/system/durable"
)

const (
	// reserveBytes has room for the largest document of a release, which an upload keeps twice, and for a few small ones.
	reserveBytes = 2 << 20
	// maxFromReserve is the size of the largest object that can use the reserve, in bytes.
	maxFromReserve = 512 << 10
	// reserveOpenFor is how long an urgent command has for its objects.
	reserveOpenFor = 2 * time.Minute
)

// reserve lets a member take back or remove a release in a full depot, because freeing space needs some space. It is an
// allowance beyond the depot's limit, and a file that holds as much of the disk. It is safe for concurrent use.
type reserve struct {
	file      string
	openUntil atomic.Int64 // in Unix seconds
}

// diskFree returns the bytes that the depot's disk has left.
func (r *reserve) diskFree() (free int64, known bool) {
	var disk syscall.Statfs_t
	err := syscall.Statfs(filepath.Dir(r.file), &disk)
	return int64(disk.Bavail) * int64(disk.Bsize), err == nil && disk.Blocks > 0
}

func (r *reserve) isOpen() bool { return time.Now().Unix() < r.openUntil.Load() }

func (r *reserve) open() {
	r.openUntil.Store(time.Now().Add(reserveOpenFor).Unix())
	os.Remove(r.file) // an earlier command can have used it up
}

// refill writes the file if it is missing, and if the disk has room.
func (r *reserve) refill() error {
	free, _ := r.diskFree()
	if _, err := os.Stat(r.file); err == nil || r.isOpen() || free < reserveBytes {
		return nil
	}
	filler := make([]byte, reserveBytes)
	rand.Read(filler) // a file system can compress zeros
	return durable.WriteFile(r.file, filler, 0o600)
}

// usage counts the real disk, which other programs can fill.
func (s *store) usage() depot.Space {
	u := depot.Space{UsedBytes: s.used.Load(), LimitBytes: s.limit, FilesLimitBytes: s.filesLimit()}
	if free, known := s.reserve.diskFree(); known {
		u.LimitBytes = max(min(u.LimitBytes, u.UsedBytes+free), 1)
		u.FilesLimitBytes = min(u.FilesLimitBytes, u.LimitBytes)
	}
	return u
}
