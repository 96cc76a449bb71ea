package durable

import (
	"runtime"
	"sync"

	"golang.org/x/sys/unix"
)

// umaskThread is a thread that does not share the process's umask. It lives as long as the process: when a thread exits,
// Linux sends their parent-death signal to the children that the thread started earlier, such as transport plugins.
type umaskThread struct {
	calls  chan func()
	didRun chan bool
}

// idleThreads grows to the largest number of concurrent calls, so that a hung file system delays no other caller.
var idleThreads struct {
	sync.Mutex
	list []umaskThread
}

// withoutUmask calls f with a umask of 0, without affecting other goroutines. It returns false, and does not call f, if the
// system forbids unshare(2), as some containers do.
func withoutUmask(f func()) bool {
	t := acquireThread()
	t.calls <- f
	ran := <-t.didRun

	idleThreads.Lock()
	defer idleThreads.Unlock()
	idleThreads.list = append(idleThreads.list, t)
	return ran
}

func acquireThread() umaskThread {
	idleThreads.Lock()
	defer idleThreads.Unlock()

	if last := len(idleThreads.list) - 1; last >= 0 {
		t := idleThreads.list[last]
		idleThreads.list = idleThreads.list[:last]
		return t
	}

	t := umaskThread{make(chan func()), make(chan bool)}
	go t.serve()
	return t
}

func (t umaskThread) serve() {
	runtime.LockOSThread()
	hasOwnUmask := unix.Unshare(unix.CLONE_FS) == nil

	for f := range t.calls {
		if hasOwnUmask {
			umask := unix.Umask(0)
			f()
			unix.Umask(umask) // this may be the main thread, whose umask /proc reports for the process
		}
		t.didRun <- hasOwnUmask
	}
}
