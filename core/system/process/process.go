// Package process reads facts about other processes from Linux's /proc.
//
// It imports almost nothing, because the program fleet uses it and must start quickly.
package process

import (
	"os"
	"strings"
)

// ParentOf returns the ID of a process's parent. That is "0" if it has none in this PID namespace, and "" if /proc does not show
// the process.
func ParentOf(pid string) string {
	status, _ := os.ReadFile("/proc/" + pid + "/status")
	_, rest, _ := strings.Cut(string(status), "\nPPid:\t")
	parent, _, _ := strings.Cut(rest, "\n")
	return parent
}
