package server

import (
	"crypto/rand"
	"os"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/system/durable"
)

const (
	// reserveBytes has room for the largest document of a release, which an upload keeps twice, and for a few small ones.
	reserveBytes = 2 << 20
	// maxFromReserve is the size of the largest object that can use the reserve, in bytes.
	maxFromReserve = 512 << 10
	// reserveOpenDuration is how long an urgent command has for its objects.
	reserveOpenDuration = 2 * time.Minute
)

// emergencyReserve lets a member take back or remove a release in a full depot, because freeing space needs some space. It is an
// allowance beyond the depot's limit, and a file that holds as much of the disk. It is safe for concurrent use.
type emergencyReserve struct {
	fillerPath string
	openUntil  atomic.Int64 // in Unix seconds
}

func (r *emergencyReserve) isOpen() bool { return time.Now().Unix() < r.openUntil.Load() }

func (r *emergencyReserve) openTemporarily() {
	r.openUntil.Store(time.Now().Add(reserveOpenDuration).Unix())
	os.Remove(r.fillerPath) // an earlier command can have used it up
}

// restoreFiller writes the file if it is missing, and if the disk has enough free bytes.
func (r *emergencyReserve) restoreFiller(free int64) error {
	if _, err := os.Stat(r.fillerPath); err == nil || r.isOpen() || free < reserveBytes {
		return nil
	}
	filler := make([]byte, reserveBytes)
	rand.Read(filler) // a file system can compress zeros
	return durable.WriteFile(r.fillerPath, filler, 0o600)
}
