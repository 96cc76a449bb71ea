package shim

import (
	"os/exec"
	"strconv"
)

// caffeinate is part of macOS, which stays awake for an SSH login but not for the sessions of a launchd job.
const caffeinate = "/usr/bin/caffeinate"

// keepAwake prevents idle sleep until the process pid exits. The session runs even if that fails.
func keepAwake(program string, pid int) {
	cmd := exec.Command(program, "-i", "-w", strconv.Itoa(pid))
	if cmd.Start() == nil {
		cmd.Process.Release() // the job reaps every child
	}
}
