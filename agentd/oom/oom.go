// Package oom asks Linux to spare agentd when memory runs out, and tells whether the kernel has killed a process for
// that reason. On other systems, its functions do nothing.
//
// The invariant: only agentd itself is spared. A child inherits the score, so each child that runs someone's program
// gets Unspare, and so does agentd before it executes another version, which may not know this rule. A unit file
// therefore cannot set the score. Only root can lower it, so the agent of another account is not spared.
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
	usual  = "0"
	spared = "-900"
)

// procfs is the directory of the proc file system.
type procfs string

const system procfs = "/proc"

// Spare makes the kernel kill other processes before this one. It keeps a score that an administrator has set.
func Spare() { system.replaceScore(os.Getpid(), usual, spared) }

// Unspare undoes Spare for this process, or for a child that has inherited the score.
func Unspare(pid int) { system.replaceScore(pid, spared, usual) }

// Run is like cmd.Run, for a child that is not spared.
func Run(cmd *exec.Cmd) error {
	if err := cmd.Start(); err != nil {
		return err
	}
	Unspare(cmd.Process.Pid)
	return cmd.Wait()
}

// Kills returns how many processes the kernel has killed for lack of memory since the boot, or 0 if it does not say.
func Kills() uint64 { return system.kills() }

func (p procfs) replaceScore(pid int, old, score string) {
	path := filepath.Join(string(p), strconv.Itoa(pid), "oom_score_adj")
	if now, err := os.ReadFile(path); err == nil && strings.TrimSpace(string(now)) == old {
		os.WriteFile(path, []byte(score), 0) // without the privilege, the score stays
	}
}

func (p procfs) kills() uint64 {
	text, _ := os.ReadFile(filepath.Join(string(p), "vmstat")) // the kernel limits the size
	for line := range strings.Lines(string(text)) {
		if count, found := strings.CutPrefix(line, "oom_kill "); found {
			n, _ := strconv.ParseUint(strings.TrimSpace(count), 10, 64)
			return n
		}
	}
	return 0
}
