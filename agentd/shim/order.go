package shim

import (
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/wire"
)

// This file applies only to sessions that run orders. Such a session gets its input from the order, not from a
// client, and may have a time limit. The session host handles both features, so they work even while agentd is down.
// The command is also killed if the session host dies (see tie). Otherwise it could exceed its time limit, and run at
// the same time as orders that must wait for it to end.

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

// limit sends SIGTERM to the command's process group after d, and SIGKILL after d+KillAfter. Both timers
// pause while the machine is suspended. The caller must call stop() when the command has ended.
func (c *command) limit(dir string, d time.Duration) (stop func()) {
	if d <= 0 {
		return func() {}
	}
	term := time.AfterFunc(d, func() {
		RecordCutOff(dir, wire.OrderTimedOut)
		c.mu.Lock()
		c.killAt = time.Now().Add(KillAfter)
		c.mu.Unlock()
		c.signal("TERM")
	})
	kill := time.AfterFunc(d+KillAfter, func() { c.signal("KILL") })
	return func() {
		term.Stop()
		kill.Stop()
	}
}

// awaitGroup is for a command that has exceeded its time limit. It waits until killAt for the rest of the command's
// process group to end, and then kills the group. The wait is needed because a shell exits at once after SIGTERM,
// while its children may still be cleaning up. Signalling the group is safe, because its ID is not reused while it
// has a member.
func awaitGroup(group int, killAt time.Time) {
	for !killAt.IsZero() && unix.Kill(-group, 0) == nil {
		if !time.Now().Before(killAt) {
			unix.Kill(-group, unix.SIGKILL)
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}
