// Package oom asks Linux to protect agentd when memory runs out, and tells whether the kernel has killed a process for
// that reason. On other systems, its functions do nothing.
//
// The invariant: only agentd itself is protected. A child inherits the score, so each child that runs someone's program
// gets Unprotect, and so does agentd before it executes another version, which may not know this rule. A unit file
// therefore cannot set the score. Only root can lower it, so the agent of another account is not protected.
package oom

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// Values of oom_score_adj; see proc_pid_oom_score_adj(5). With -1000, even an agentd that leaks could not be killed.
const (
	defaultScore   = "0"
	protectedScore = "-900"
)

// procfs is the directory of the proc file system.
type procfs string

const systemProcfs procfs = "/proc"

// Protect makes the kernel kill other processes before this one. It keeps a score that an administrator has set.
func Protect() { systemProcfs.replaceScore(os.Getpid(), defaultScore, protectedScore) }

// Unprotect undoes Protect for this process, or for a child that has inherited the score.
func Unprotect(pid int) { systemProcfs.replaceScore(pid, protectedScore, defaultScore) }

// RunUnprotected is like cmd.Run, for a child that is not protected.
func RunUnprotected(cmd *exec.Cmd) error {
	if err := cmd.Start(); err != nil {
		return err
	}
	Unprotect(cmd.Process.Pid)
	return cmd.Wait()
}

// KillCount returns how many processes the kernel has killed for lack of memory since the boot, or 0 if it does not say.
func KillCount() uint64 { return systemProcfs.killCount() }

func (p procfs) replaceScore(pid int, old, score string) {
	path := filepath.Join(string(p), strconv.Itoa(pid), "oom_score_adj")
	if now, err := os.ReadFile(path); err == nil && strings.TrimSpace(string(now)) == old {
		os.WriteFile(path, []byte(score), 0) // without the privilege, the score stays
	}
}

func (p procfs) killCount() uint64 {
	text, _ := os.ReadFile(filepath.Join(string(p), "vmstat")) // the kernel limits the size
	for line := range strings.Lines(string(text)) {
		if count, found := strings.CutPrefix(line, "oom_kill "); found {
			n, _ := strconv.ParseUint(strings.TrimSpace(count), 10, 64)
			return n
		}
	}
	return 0
}
