package mux

import (
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/system/cgroup"
	"fleet.example/fleet/core/system/process"
)

// scriptMuxCmdline is how /proc/PID/cmdline begins for a script's mux (see startDetached).
const scriptMuxCmdline = "fleet-host\x00mux\x00serve\x00--script\x00"

// HasServiceEnded reports whether this process is in a systemd service that has nothing left but the muxes of its scripts,
// and their plugins. It returns false if it cannot tell.
func HasServiceEnded() bool {
	dir, err := cgroup.ServiceDir()
	return err == nil && hasOnlyScriptMuxes(dir)
}

func hasOnlyScriptMuxes(cgroupDir string) bool {
	pids, err := os.ReadFile(filepath.Join(cgroupDir, "cgroup.procs"))
	if err != nil || len(pids) == 0 { // an empty cgroup cannot be this process's own
		return false
	}

	for pid := range strings.FieldsSeq(string(pids)) {
		if !belongsToScriptMux(pid) {
			return false
		}
	}
	return true
}

// belongsToScriptMux reports whether a process is a script's mux, or descends from one.
func belongsToScriptMux(pid string) bool {
	for ; pid != ""; pid = process.ParentOf(pid) {
		if cmdline, _ := os.ReadFile("/proc/" + pid + "/cmdline"); strings.HasPrefix(string(cmdline), scriptMuxCmdline) {
			return true
		}
	}
	return false
}
