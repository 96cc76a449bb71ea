package stdin

import (
	"os"
	"strconv"
	"strings"
	"syscall"

	"fleet.example/fleet/core/system/process"
)

// IsFedByPipeline reports whether another command of a shell's pipeline writes to a pipe, as opposed to a program that
// started this process. A shell closes both ends of the pipe, whereas a CI runner keeps the writing end.
//
// Without /proc, as on macOS, every pipe counts, because refusing an idle pipe is safer than dropping input.
func IsFedByPipeline(fd int) bool {
	var st syscall.Stat_t
	if syscall.Fstat(fd, &st) == nil && st.Mode&syscall.S_IFMT == syscall.S_IFSOCK {
		return false
	}
	pipe, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
	if err != nil || !strings.HasPrefix(pipe, "pipe:") { // somebody made a named pipe in order to write to it
		return true
	}

	for pid := strconv.Itoa(os.Getppid()); ; pid = process.ParentOf(pid) {
		reads, writes, err := pipeEndsOf(pid, pipe)
		if writes || err != nil { // sshd hides its descriptors, and a container's runtime has no PID here
			return false
		}
		if !reads {
			return true
		}
	}
}

// pipeEndsOf reports which ends of a pipe a process has open. "pipe" is the target of its links in /proc.
func pipeEndsOf(pid, pipe string) (reads, writes bool, err error) {
	dir := "/proc/" + pid + "/fd"
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if target, _ := os.Readlink(dir + "/" + entry.Name()); target != pipe {
			continue
		}
		if link, err := entry.Info(); err == nil { // the link's mode is the descriptor's access mode
			reads = reads || link.Mode()&0o400 != 0
			writes = writes || link.Mode()&0o200 != 0
		}
	}
	return reads, writes, err
}
