package datadir

import (
	"errors"
	"os"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/filelock"
)

// Lock prevents a second `planed serve` from using the directory. The lock on plane.db is not enough for that,
// because a replica on PostgreSQL does not open that file.
func Lock(dir string) (unlock func() error, err error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	// ErrHeld means that another process holds the lock. Ignore other errors: they mean that the file system
	// cannot lock a directory.
	if errors.Is(filelock.TryLock(f), filelock.ErrHeld) {
		f.Close()
		return nil, fault.New(fault.Refused, wire.CodeConflict, "another planed is running in %s", dir).WithHint("give each replica its own data directory")
	}
	return f.Close, nil
}
