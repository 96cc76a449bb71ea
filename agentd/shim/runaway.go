package shim

import (
	"runtime"
	"sync"
	"time"

	"fleet.example/fleet/agentd/tasklimit"
)

// A job that uses up a limit on processes and threads keeps the agent from starting anything, including itself after a
// restart. Such a runaway job is cut off. Its session host does this, because agentd may be down.

// runawayCheckEvery is the time between two checks. A job must fail two in a row, so a short peak does no harm.
const runawayCheckEvery = 10 * time.Second

// runawayRemark is the last line of the output of a runaway job.
const runawayRemark = "agentd: terminated the command because it used up the limit on processes and threads\n"

// isRunaway reports whether the job has used up a task limit. It is always false for a carrier with phases, because
// each step checks itself, and the order must still run its undo.
func (j *job) isRunaway() bool {
	limit := tasklimit.Reached()
	if limit == 0 || (j.unfinished != nil && j.unfinished()) {
		return false
	}
	return tasklimit.Blames(limit, countTasks(j.leader))
}

// spareThreads is how many threads can be in system calls at once, besides the one that runs Go code.
const spareThreads = 3

// reserveThreads starts the threads that this process will need at a task limit, where the Go runtime would crash on
// starting one. The runtime keeps idle threads for good.
func reserveThreads() {
	var locked, done sync.WaitGroup
	locked.Add(spareThreads)
	for range spareThreads {
		done.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			locked.Done()
			locked.Wait()
		})
	}
	done.Wait()
}
