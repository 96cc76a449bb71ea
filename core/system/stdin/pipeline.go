package stdin

import (
	"os"
	"strconv"
	"strings"
	"syscall"

	"fleet.example/fleet/core/system/process"
)

// IsIdle reports whether an input is an empty pipe or socket that belongs to the program that started this process.
func IsIdle(fd int) bool {
	if Poll(fd, 0) != EmptyPipe || isFedByPipeline(fd) {
		return false
	}
	return Poll(fd, 0) == EmptyPipe // a pipeline's writer may have written and exited during the search for it
}

// isFedByPipeline reports whether another command of a shell's pipeline writes to a pipe, as opposed to a program that
// started this process. A shell closes both ends of the pipe, whereas a CI runner keeps the writing end.
//
// Without /proc, as on macOS, every pipe counts, because refusing an idle pipe is safer than dropping input.
func isFedByPipeline(fd int) bool {
	var st syscall.Stat_t
	if syscall.Fstat(fd, &st) == nil && st.Mode&syscall.S_IFMT == syscall.S_IFSOCK {
		return false
	}
	pipe, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
	if err != nil || !strings.HasPrefix(pipe, "pipe:") { // somebody made a named pipe in order to write to it
		return true
	}

	return isPipeline(procView{pipe}, strconv.Itoa(os.Getpid()))
}

// pipeView shows the processes, and their ends of one pipe.
type pipeView interface {
	pids() []string
	// parentOf is like process.ParentOf.
	parentOf(pid string) string
	// endsOf fails if the process's descriptors are hidden.
	endsOf(pid string) (reads, writes bool, err error)
}

func isPipeline(view pipeView, reader string) bool {
	for pid := view.parentOf(reader); ; pid = view.parentOf(pid) {
		reads, writes, err := view.endsOf(pid)
		switch {
		case err != nil: // sshd or a container's runtime may be the writer, but cron and systemd are hidden too
			return hasUnrelatedWriter(view, reader)
		case writes:
			return false
		case !reads:
			return true
		}
	}
}

// hasUnrelatedWriter reports whether a visible process other than the reader and its ancestors has the writing end.
func hasUnrelatedWriter(view pipeView, reader string) bool {
	lineage := map[string]bool{}
	for pid := reader; !lineage[pid]; pid = view.parentOf(pid) {
		lineage[pid] = true
	}

	for _, pid := range view.pids() {
		if lineage[pid] {
			continue
		}
		if _, writes, _ := view.endsOf(pid); writes {
			return true
		}
	}
	return false
}

// procView is the pipeView of Linux's /proc.
type procView struct {
	pipe string // the target of the pipe's links
}

func (procView) parentOf(pid string) string { return process.ParentOf(pid) }

func (procView) pids() (pids []string) {
	entries, _ := os.ReadDir("/proc") // a process that cannot be listed is not visible
	for _, entry := range entries {
		if _, err := strconv.Atoi(entry.Name()); err == nil {
			pids = append(pids, entry.Name())
		}
	}
	return pids
}

func (v procView) endsOf(pid string) (reads, writes bool, err error) {
	dir := "/proc/" + pid + "/fd"
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if target, _ := os.Readlink(dir + "/" + entry.Name()); target != v.pipe {
			continue
		}
		if link, err := entry.Info(); err == nil { // the link's mode is the descriptor's access mode
			reads = reads || link.Mode()&0o400 != 0
			writes = writes || link.Mode()&0o200 != 0
		}
	}
	return reads, writes, err
}
