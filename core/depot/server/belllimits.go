package server

import (
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
	"syscall"
)

const (
	maxBells = 8000
	// maxProxiedBells limits the bells behind nginx, whose few connections the check-ins need (see maxPastGrace).
	maxProxiedBells = 64
	// bellBytes is what the depot allows for a bell, including its socket.
	bellBytes = 32 << 10
	// assumedMemoryBytes is the memory of a host that does not state it.
	assumedMemoryBytes = 512 << 20
	// filesForOtherWork is a socket and an object's file for each connection.
	filesForOtherWork = 2 * maxConnections
)

// bellLimits says how many machines can wait.
type bellLimits struct {
	total   int
	proxied int // of those, through nginx
}

// bellLimitsFor gives bells an eighth of the host's memory, which the plane probably shares, and a quarter of the service's.
// root is the root of the file system.
func bellLimitsFor(root fs.FS, openFiles int64) bellLimits {
	memory := hostMemoryBytes(root) / 8
	for _, limit := range cgroupMemoryLimits(root) {
		memory = min(memory, limit/4)
	}

	spareFiles := max(openFiles-filesForOtherWork, openFiles/8)
	return bellLimits{total: int(min(maxBells, memory/bellBytes, spareFiles)), proxied: maxProxiedBells}
}

func openFileLimit() int64 {
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) != nil {
		return 1024
	}
	return int64(min(files.Cur, 1<<40))
}

func hostMemoryBytes(root fs.FS) int64 {
	text, _ := fs.ReadFile(root, "proc/meminfo")
	var kib int64
	if _, err := fmt.Sscanf(string(text), "MemTotal: %d kB", &kib); err != nil {
		return assumedMemoryBytes
	}
	return kib << 10
}

// cgroupMemoryLimits returns the limits of this process's cgroup and its parents, in bytes. See cgroups(7).
func cgroupMemoryLimits(root fs.FS) (limits []int64) {
	text, _ := fs.ReadFile(root, "proc/self/cgroup")
	_, own, found := strings.Cut(string(text), "0::/")
	if !found {
		return nil
	}

	own, _, _ = strings.Cut(own, "\n")
	for dir := path.Clean("/" + own); ; dir = path.Dir(dir) {
		text, _ := fs.ReadFile(root, path.Join("sys/fs/cgroup", dir, "memory.max"))
		if limit, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil {
			limits = append(limits, limit)
		}
		if dir == "/" {
			return limits
		}
	}
}
