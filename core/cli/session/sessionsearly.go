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
func (t *incrementalCompactTable) add(c *command.Call, done fanout.Success) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unprinted = append(t.unprinted, done)
	if len(t.unprinted) > 1 {
		return
	}
	t.flushTimer = time.AfterFunc(flushDelay, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.flush(c)
	})
}

// flush prints the waiting machines. The caller holds the mutex.
func (t *incrementalCompactTable) flush(c *command.Call) {
	slices.SortStableFunc(t.unprinted, func(a, b fanout.Success) int { return nameset.CompareNatural(a.Name, b.Name) })
	if t.printErr == nil {
		t.printErr = t.table.print(c, t.unprinted)
	}
	t.unprinted = nil
}

// finish prints the rest. A timer that has already fired then finds nothing to print.
func (t *incrementalCompactTable) finish(c *command.Call) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.flushTimer != nil {
		t.flushTimer.Stop()
	}
	t.flush(c)
	t.table.printFooter(c)
	return t.printErr
}
