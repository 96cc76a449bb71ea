// Package deadshare keeps a network share that no longer responds from blocking the agent (R43).
//
// A read cannot be cancelled, so it keeps its thread until the share returns. The invariant: while a read of a path is
// overdue, no further read of that path starts, and callers fail immediately. Threads belong to the process, and so does the
// record of overdue reads.
//
// The package must know nothing about what the files contain.
package deadshare

import (
	"errors"
	"sync"
	"time"
)

// Timeout is how long Read waits.
const Timeout = 5 * time.Second

// ErrHung means that a read has not returned within Timeout.
var ErrHung = errors.New("its file system does not respond")

var (
	mu      sync.Mutex
	overdue = map[string]int{} // the number of overdue reads, by path
)

// Read returns read(path), or ErrHung. read() must have no side effects, because it can return long after Read. It is safe for
// concurrent use.
func Read[T any](path string, read func(path string) (T, error)) (T, error) {
	var none, value T
	mu.Lock()
	isHung := overdue[path] > 0
	mu.Unlock()
	if isHung {
		return none, ErrHung
	}

	done := make(chan error)
	abandoned := make(chan struct{})
	go func() {
		var err error
		value, err = read(path)
		select {
		case done <- err:
		case <-abandoned:
			countOverdue(path, -1)
		}
	}()

	select {
	case err := <-done:
		return value, err
	case <-time.After(Timeout):
		countOverdue(path, 1)
		close(abandoned)
		return none, ErrHung
	}
}

func countOverdue(path string, change int) {
	mu.Lock()
	defer mu.Unlock()
	overdue[path] += change
	if overdue[path] == 0 {
		delete(overdue, path)
	}
}
