package shim

import (
	"runtime"
	"sync"
)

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
