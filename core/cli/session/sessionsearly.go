package session

import (
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/nameset"
)

// flushDelay is how long the table waits for more machines after one has responded.
const flushDelay = time.Second

// incrementalCompactTable prints the table while slow machines are still being asked. Machines that respond together are
// sorted together. It is safe for concurrent use.
type incrementalCompactTable struct {
	mu         sync.Mutex
	table      compactTable
	unprinted  []fanout.Success
	flushTimer *time.Timer
	printErr   error
}

// add implements fanout.Selection.OnSuccess.
func (e *incrementalCompactTable) add(c *command.Call, done fanout.Success) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.unprinted = append(e.unprinted, done)
	if len(e.unprinted) > 1 {
		return
	}
	e.flushTimer = time.AfterFunc(flushDelay, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.flush(c)
	})
}

// flush prints the waiting machines. The caller holds the mutex.
func (e *incrementalCompactTable) flush(c *command.Call) {
	slices.SortStableFunc(e.unprinted, func(a, b fanout.Success) int { return nameset.CompareNatural(a.Name, b.Name) })
	if e.printErr == nil {
		e.printErr = e.table.print(c, e.unprinted)
	}
	e.unprinted = nil
}

// finish prints the rest. A timer that has already fired then finds nothing to print.
func (e *incrementalCompactTable) finish(c *command.Call) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.flushTimer != nil {
		e.flushTimer.Stop()
	}
	e.flush(c)
	e.table.printFooter(c)
	return e.printErr
}
