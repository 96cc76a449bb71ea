//go:build linux

package lab

import (
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// Charge adds the CPU time of a process that has exited, and of the children that it waited for, to CPUTime.
// The state is nil if the process did not start.
func (l *Lab) Charge(state *os.ProcessState) {
	if state != nil {
		l.charged.Add(int64(state.UserTime() + state.SystemTime()))
	}
}

// CPUTime returns the CPU time that the lab has used so far: that of its hosts, of Host.Exec, and of the processes
// passed to Charge. The hosts count only where cgroup v2 is mounted, and only until Close.
func (l *Lab) CPUTime() time.Duration {
	total := time.Duration(l.charged.Load())
	mounts, _ := cgroupMounts() // New has checked this
	for _, mount := range mounts {
		stat, _ := os.ReadFile(filepath.Join(mount, l.linkName(), "cpu.stat")) // a lab without hosts has no cgroup
		var microseconds int64
		if _, err := fmt.Sscanf(string(stat), "usage_usec %d", &microseconds); err == nil {
			return total + time.Duration(microseconds)*time.Microsecond
		}
	}

	return total
}
