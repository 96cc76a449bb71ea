package shim

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// On Linux, the session host is a subreaper (see prctl(2)): a process whose parent ends becomes its child. No process
// can therefore leave the tree below the session host. A session host accepts another session only if it has no child
// (see Main), so the tree holds the current job and no earlier one.

// maxPollInterval is the longest delay between two polls of a job that is ending. SIGCHLD announces its end anyway.
const maxPollInterval = KillAfter

// becomeSubreaper makes this process a subreaper.
func becomeSubreaper() { unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// process is a line of /proc/PID/stat. See proc_pid_stat(5).
type process struct {
	pid, parent    int
	group, session int
	name           string
	startTicks     uint64 // clock ticks since the boot; with the PID, it identifies the process
}

func readProcess(pid int) (p process, ok bool) {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat") // the kernel limits the size
	if err != nil {
		return process{}, false
	}
	p, ok = parseStat(stat)
	p.pid = pid
	return p, ok
}

func parseStat(stat []byte) (p process, ok bool) {
	// A process chooses its name, which can contain spaces and parentheses.
	from, to := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
	fields := strings.Fields(string(stat[to+1:]))
	if from < 0 || to < from || len(fields) < 20 {
		return process{}, false
	}

	p.name = string(stat[from+1 : to])
	p.parent, _ = strconv.Atoi(fields[1])
	p.group, _ = strconv.Atoi(fields[2])
	p.session, _ = strconv.Atoi(fields[3])
	started, err := strconv.ParseUint(fields[19], 10, 64)
	p.startTicks = started
	return p, err == nil
}

// descendants returns the processes below `root`, without those that skip() selects and their descendants.
func descendants(root process, all []process, skip func(process) bool) []process {
	children := map[int][]process{}
	for _, p := range all {
		children[p.parent] = append(children[p.parent], p)
	}

	found := []process{root}
	for i := 0; i < len(found); i++ {
		parent := found[i]
		for _, child := range children[parent.pid] {
			// A child that is older than its parent belongs to an earlier process with the parent's PID.
			if child.startTicks >= parent.startTicks && !skip(child) {
				found = append(found, child)
			}
		}
		delete(children, parent.pid)
	}

	return found[1:]
}

// jobProcesses returns the processes of the job.
//
// Without a service manager, a command can start the agent, which then lives below this session host with all later
// sessions. These processes are left out, and `skippedAgent` reports whether there are any.
func jobProcesses(leader int) (job []process, skippedAgent bool) {
	self, ok := readProcess(os.Getpid())
	if !ok {
		return nil, false
	}

	var all []process
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			if p, ok := readProcess(pid); ok {
				all = append(all, p)
			}
		}
	}

	agents := map[int]bool{} // the POSIX sessions of agentd, which include its supervisor, and of session hosts
	for _, p := range all {
		if p.session != leader && p.isAgentOrHost() {
			agents[p.session] = true
		}
	}

	job = descendants(self, all, func(p process) bool {
		skippedAgent = skippedAgent || agents[p.session]
		return agents[p.session]
	})

	return job, skippedAgent
}

// isAgentOrHost reports whether p is a running agent or a session host of the installation that this program belongs to.
func (p process) isAgentOrHost() bool {
	if p.name != "agentd" && p.name != "agentd-shim" {
		return false
	}

	dir := "/proc/" + strconv.Itoa(p.pid)
	own, _ := os.Executable()
	program, err := os.Readlink(dir + "/exe")

	versions := filepath.Dir(filepath.Dir(own))
	if err != nil || filepath.Dir(filepath.Dir(program)) != versions {
		return false
	}

	arguments, _ := os.ReadFile(dir + "/cmdline")
	return p.name == "agentd-shim" || bytes.Contains(arguments, []byte("\x00run\x00"))
}

// signal sends a signal and SIGCONT to p, unless its PID belongs to another process by now. The handle refers to one
// process for good (see pidfd_open(2)), and the start time shows that this process is p. Before Linux 5.3, the handle
// is only the PID, and an instant remains between the comparison and the signal.
func (p process) signal(sig syscall.Signal) bool {
	handle, err := os.FindProcess(p.pid)
	if err != nil {
		return false
	}
	defer handle.Release()
	if now, ok := readProcess(p.pid); !ok || now.startTicks != p.startTicks || handle.Signal(sig) != nil {
		return false
	}
	handle.Signal(unix.SIGCONT)
	return true
}

// signalRestOfJob signals and continues the job's processes outside the process group `except`. It reports whether it
// reached any.
func signalRestOfJob(leader, except int, sig syscall.Signal) (reached bool) {
	job, _ := jobProcesses(leader)
	for _, p := range job {
		if p.group != except && p.signal(sig) {
			reached = true
		}
	}
	return reached
}

// hasProcessesLeft reports whether a job has a process after its command was reaped. It relies on hasChildren, because /proc
// can hide the processes of other accounts.
func hasProcessesLeft(leader int, hasChildren bool) bool {
	if !hasChildren {
		return false
	}
	job, skippedAgent := jobProcesses(leader)
	return len(job) > 0 || !skippedAgent
}
