// Package fapolicyd explains failures that fapolicyd causes. By default, that daemon lets unprivileged accounts run only
// programs from system packages, and execve(2) fails with EPERM for all others. The package never changes its rules.
package fapolicyd

import (
	"os"
	"strings"

	"fleet.example/fleet/core/text/printable"
)

// One of these paths exists while fapolicyd runs. Only root can read the rules, so other accounts cannot tell what they allow.
const (
	// PIDFile is for version 1. Version 2 keeps it in a directory that other accounts cannot search.
	PIDFile = "/run/fapolicyd.pid"
	// ActiveUnitSymlink is a dangling symlink that systemd keeps while the unit is active.
	ActiveUnitSymlink = "/run/systemd/units/invocation:fapolicyd.service"
)

// IsRunning reports whether fapolicyd runs on this host.
func IsRunning() bool {
	_, pidErr := os.Lstat(PIDFile)
	_, unitErr := os.Lstat(ActiveUnitSymlink)
	return pidErr == nil || unitErr == nil
}

// MayHaveCaused reports whether the text of an error looks like a denial.
func MayHaveCaused(failure string) bool {
	return strings.Contains(strings.ToLower(failure), "operation not permitted")
}

// AllowDirHint returns the commands that allow the programs below dir.
func AllowDirHint(dir string) string {
	rule := printable.ShellCommand("echo", "allow perm=any all : dir="+dir+"/")
	return "to let fapolicyd allow the agent's programs, run on the machine: " + rule +
		" | sudo tee -a /etc/fapolicyd/rules.d/25-fleet.rules && sudo systemctl restart fapolicyd"
}
