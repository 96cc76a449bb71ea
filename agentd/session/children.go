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

// unreapedHosts holds the PIDs of the session hosts that this process must reap. They remain its children when
// agentd re-executes itself, so Manager.UnreapedHostPIDs and Manager.AdoptHostPIDs carry the set across a restart. The PIDs
// cannot go stale, because the kernel does not reuse a PID until the process is reaped.
type unreapedHosts struct {
	mu   sync.Mutex
	pids map[int]struct{}
	wake chan struct{} // signals that a PID was added; its process may have exited already
}

func (h *unreapedHosts) init() {
	if h.pids == nil {
		h.pids, h.wake = map[int]struct{}{}, make(chan struct{}, 1)
	}
}

func (h *unreapedHosts) add(pids ...int) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.init()
	for _, p := range pids {
		if p > 1 {
			h.pids[p] = struct{}{}
		}
	}

	select {
	case h.wake <- struct{}{}:
	default:
	}
}

// reap collects the exit status of the processes that have ended, and removes their PIDs.
func (h *unreapedHosts) reap() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for p := range h.pids {
		var st syscall.WaitStatus
		got, err := syscall.Wait4(p, &st, syscall.WNOHANG, nil)
		cannotBeReaped := err != nil && err != syscall.EINTR
		if got == p || cannotBeReaped {
			delete(h.pids, p)
		}
	}
}

// ReapHostsLoop collects the exit status of session hosts when they exit, until ctx ends.
func (m *Manager) ReapHostsLoop(ctx context.Context) {
	c := &m.hostPIDs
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

// UnreapedHostPIDs returns the PIDs of the session hosts that are not reaped yet.
func (m *Manager) UnreapedHostPIDs() []int {
	m.hostPIDs.mu.Lock()
	defer m.hostPIDs.mu.Unlock()
	return slices.Sorted(maps.Keys(m.hostPIDs.pids))
}

// AdoptHostPIDs registers child processes to reap. Pass it the PIDs that Manager.UnreapedHostPIDs returned before agentd
// restarted.
func (m *Manager) AdoptHostPIDs(pids []int) { m.hostPIDs.add(pids...) }
