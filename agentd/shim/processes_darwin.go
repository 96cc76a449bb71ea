package shim

import (
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// macOS has no subreaper, so a job consists of the processes in the command's POSIX session. That includes other
// process groups, such as that of timeout(1), but no process that has called setsid. The kernel does not reuse the
// command's PID while its session has a member, and a job ends as soon as it has none.

// maxPollInterval is the longest delay between two polls of a job that is ending. No signal announces its end.
const maxPollInterval = 50 * time.Millisecond

// becomeSubreaper does nothing.
func becomeSubreaper() {}

// groupsInSession returns the process groups in the command's POSIX session.
func groupsInSession(leader int) (found []int) {
	all, _ := unix.SysctlKinfoProcSlice("kern.proc.all")
	for i := range all {
		group := int(all[i].Eproc.Pgid)
		session, err := unix.Getsid(int(all[i].Proc.P_pid))
		if err != nil || session != leader {
			continue
		}
		if group > 1 && !slices.Contains(found, group) {
			found = append(found, group)
		}
	}
	return found
}

// signalRestOfJob signals and continues the job's processes outside the process group `except`. It reports whether it
// reached any.
func signalRestOfJob(leader, except int, sig syscall.Signal) (reached bool) {
	for _, group := range groupsInSession(leader) {
		if group != except && unix.Kill(-group, sig) == nil {
			unix.Kill(-group, unix.SIGCONT)
			reached = true
		}
	}
	return reached
}

// hasProcessesLeft reports whether a job has a process after its command was reaped.
func hasProcessesLeft(leader int, _ bool) bool { return len(groupsInSession(leader)) > 0 }
