// Package tasklimit tells whether Linux would soon refuse this process another task, that is, a process or thread. On
// other systems, it finds no limit.
//
// The invariant: a job is blamed only if fewer than Reserve tasks are free below a limit, and the job holds more than
// three quarters of that limit. It does not matter who took the last task.
//
// The kernel cannot keep a reserve for the agent. RLIMIT_NPROC does not apply to root, and a pids controller for the
// jobs would keep systemd from restarting the agent (see package cgroup).
package tasklimit

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// Reserve is how many tasks the agent needs to start itself or a session.
const Reserve = 16

// Reached returns the lowest limit that has fewer than Reserve tasks free, or 0 if there is none.
func Reached() int { return system{root: "/", uid: os.Getuid()}.reached() }

// Blames reports whether a job with this many tasks is the cause of a limit that Reached has returned.
func Blames(limit, tasks int) bool { return limit > 0 && tasks > limit-limit/4 }

// system is a machine, as an account sees it through /proc and /sys. The kernel limits the size of these files.
type system struct {
	root string
	uid  int
}

func (s system) reached() (lowest int) {
	check := func(limit, used int) {
		if limit > 0 && limit-used < Reserve && (lowest == 0 || limit < lowest) {
			lowest = limit
		}
	}
	all := s.allTasks()
	check(s.number("/proc/sys/kernel/threads-max"), all)
	check(s.number("/proc/sys/kernel/pid_max")-reservedPIDs, all)
	for _, dir := range pidsCgroups(s.read("/proc/self/cgroup")) {
		if limit := s.number(dir + "/pids.max"); limit > 0 {
			check(limit, s.number(dir+"/pids.current"))
		}
	}
	// Counting the account's tasks is expensive, and it cannot have more than the machine.
	if limit := s.accountLimit(); limit > 0 && limit-all < Reserve {
		check(limit, s.accountTasks())
	}
	return lowest
}

// reservedPIDs is how many low PIDs the kernel never reuses.
const reservedPIDs = 300

// read returns the content of a file, or "" if it is unreadable.
func (s system) read(path string) string {
	text, _ := os.ReadFile(filepath.Join(s.root, path))
	return string(text)
}

// number returns the number in a file, or 0 if it has none, as for the limit "max".
func (s system) number(path string) int { return parseCount(s.read(path)) }

func parseCount(text string) int {
	n, err := strconv.Atoi(strings.TrimSpace(text))
	if err != nil {
		return 0
	}
	return n
}

// allTasks returns the number of tasks on the machine. See proc_loadavg(5).
func (s system) allTasks() int {
	_, rest, _ := strings.Cut(s.read("/proc/loadavg"), "/")
	total, _, _ := strings.Cut(rest, " ")
	return parseCount(total)
}

// pidsCgroups returns the directories of the cgroups that can limit a process, from the text of /proc/PID/cgroup.
func pidsCgroups(membership string) (dirs []string) {
	for line := range strings.Lines(membership) {
		_, rest, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		controller, path, _ := strings.Cut(rest, ":")
		// Version 2 has no controller's name here. A cgroup outside of the process's namespace has ".." in its path.
		if (controller != "" && controller != "pids") || !filepath.IsAbs(path) || filepath.Clean(path) != path {
			continue
		}
		mount := filepath.Join("/sys/fs/cgroup", controller)
		for ; path != "/"; path = filepath.Dir(path) {
			dirs = append(dirs, mount+path)
		}
		dirs = append(dirs, mount) // in a container, the root has a limit too
	}
	return dirs
}

// accountLimit returns RLIMIT_NPROC, or 0 if it does not apply.
func (s system) accountLimit() int {
	if s.uid == 0 {
		return 0
	}
	_, rest, _ := strings.Cut(s.read("/proc/self/limits"), "Max processes")
	soft, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
	return parseCount(soft)
}

// accountTasks returns the number of tasks of the account.
func (s system) accountTasks() (n int) {
	dirs, _ := filepath.Glob(filepath.Join(s.root, "/proc/[0-9]*"))
	for _, dir := range dirs {
		var tasks syscall.Stat_t
		if syscall.Stat(dir+"/task", &tasks) == nil && int(tasks.Uid) == s.uid {
			n += int(tasks.Nlink) - 2 // one link for each thread, besides "." and the entry in the parent
		}
	}
	return n
}
