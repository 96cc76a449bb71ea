package shutdown

import (
	"strings"
	"sync"
)

// BootID returns a word that differs after each boot, or "" if the system has none. It reads the system only once.
var BootID = sync.OnceValue(thisMachine().bootID)

// bootID joins the kernel's boot ID and the start time of the first process. The boot of a container changes only the
// second.
func (m machine) bootID() string {
	kernel := m.read("proc/sys/kernel/random/boot_id")
	stat := m.read("proc/1/stat") // see proc_pid_stat(5)
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	const startTime = 22 - 3 // the fields after the name begin with the third
	if kernel == "" || len(fields) <= startTime {
		return kernel
	}
	return kernel + "." + fields[startTime]
}
