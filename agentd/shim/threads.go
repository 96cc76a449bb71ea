package shim

import (
	"runtime"
	"sync"
)

// TaskLimitHint is the advice for a command that cannot start because a limit on processes and threads is reached.
// None of its commands needs a new process on the machine.
const TaskLimitHint = "a job may be using too many processes or threads; find it with fleet sessions MACHINE or fleet order ls --state running, " +
	"and stop it with fleet kill or fleet order cancel --running"

// spareThreads is how many of a session host's threads can be in system calls at once, besides the one that runs Go code.
const spareThreads = 3

// ReserveThreads starts the n threads that this process will need at a task limit, where the Go runtime would crash on
// starting one. The runtime keeps idle threads for good.
func ReserveThreads(n int) {
	var locked, done sync.WaitGroup
	locked.Add(n)
	for range n {
		done.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			locked.Done()
			locked.Wait()
		})
	}
	done.Wait()
}
