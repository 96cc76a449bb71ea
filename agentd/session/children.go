package session

import (
	"context"
	"maps"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
)

// childSet holds the PIDs of the session hosts that this process must reap. They remain its children when
// agentd re-executes itself, so Manager.ChildPIDs and Manager.AdoptChildren carry the set across a restart. The PIDs
// cannot go stale, because the kernel does not reuse a PID until the process is reaped.
type childSet struct {
	mu   sync.Mutex
	pids map[int]struct{}
	wake chan struct{} // signals that a PID was added; its process may have exited already
}

func (c *childSet) init() {
	if c.pids == nil {
		c.pids, c.wake = map[int]struct{}{}, make(chan struct{}, 1)
	}
}

func (c *childSet) add(pids ...int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.init()
	for _, p := range pids {
		if p > 1 {
			c.pids[p] = struct{}{}
		}
	}

	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// reap collects the exit status of the processes that have ended, and removes their PIDs.
func (c *childSet) reap() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p := range c.pids {
		var st syscall.WaitStatus
		if got, err := syscall.Wait4(p, &st, syscall.WNOHANG, nil); got == p || (err != nil && err != syscall.EINTR) {
			delete(c.pids, p)
		}
	}
}

// Reap collects the exit status of session hosts when they exit, until ctx ends.
func (m *Manager) Reap(ctx context.Context) {
	c := &m.children
	c.mu.Lock()
	c.init()
	c.mu.Unlock()

	ended := make(chan os.Signal, 1)
	signal.Notify(ended, syscall.SIGCHLD)
	defer signal.Stop(ended)

	for {
		c.reap()
		select {
		case <-ctx.Done():
			return
		case <-ended:
		case <-c.wake:
		}
	}
}

// ChildPIDs returns the PIDs of the session hosts that are not reaped yet.
func (m *Manager) ChildPIDs() []int {
	m.children.mu.Lock()
	defer m.children.mu.Unlock()
	return slices.Sorted(maps.Keys(m.children.pids))
}

// AdoptChildren registers child processes to reap. Pass it the PIDs that Manager.ChildPIDs returned before agentd
// restarted.
func (m *Manager) AdoptChildren(pids []int) { m.children.add(pids...) }
