package shim

import (
	"time"

	"golang.org/x/sys/unix"
)

// This file applies only to sessions that run orders. Such a session gets its input from the order, not from a
// client, and may have a time limit. The session host handles both features, so they work even while agentd is
// down.

// killAfter is the time between SIGTERM and SIGKILL for a command that has exceeded its time limit.
const killAfter = 10 * time.Second

// feed queues data for the command's standard input, followed by EOF.
func (in *input) feed(data []byte) {
	in.mu.Lock()
	defer in.mu.Unlock()
	from := &writer{received: int64(len(data)), ended: true}
	in.queue = append(in.queue, inputItem{from: from, data: data}, inputItem{from: from, eof: true})
	select {
	case in.wake <- struct{}{}:
	default:
	}
}

// limit sends SIGTERM to the command's process group after d, and SIGKILL after d+killAfter. Both timers
// pause while the machine is suspended. The caller must call stop() when the command has ended.
func (c *command) limit(d time.Duration) (stop func()) {
	if d <= 0 {
		return func() {}
	}
	term := time.AfterFunc(d, func() {
		c.mu.Lock()
		c.overdue = true
		c.mu.Unlock()
		c.signal("TERM")
	})
	kill := time.AfterFunc(d+killAfter, func() { c.signal("KILL") })
	return func() {
		term.Stop()
		kill.Stop()
	}
}

// killRest kills the remaining processes of a command that exceeded its time limit. The caller holds the
// mutex, and has not reaped the command yet. This guarantees that the process group ID has not been reused.
func (c *command) killRest() {
	if c.overdue {
		unix.Kill(-c.cmd.Process.Pid, unix.SIGKILL)
	}
}
