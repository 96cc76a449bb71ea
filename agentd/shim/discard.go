package shim

import (
	"os"
	"os/exec"
	"syscall"
)

// StartDiscarder starts a process that reads a pipe until its last writer closes it, and discards the data. Without a reader,
// a background process that has inherited the pipe would die of SIGPIPE at its next write. The reader is cat(1), which
// is small and outlives this program and its updates. The caller closes its own end of the pipe, and reaps the process.
func StartDiscarder(pipe *os.File) (*os.Process, error) {
	cat, err := lookPath("cat", "/", []string{"PATH=/bin:/usr/bin:" + os.Getenv("PATH")})
	if err != nil {
		return nil, err
	}
	if err := syscall.SetNonblock(int(pipe.Fd()), false); err != nil {
		return nil, err
	}
	cmd := &exec.Cmd{Path: cat, Args: []string{"cat"}, Env: []string{}, Dir: "/", Stdin: pipe, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	err = cmd.Start()
	return cmd.Process, err
}

// startDiscarders gives each output pipe a reader for the time after the session.
func (c *command) startDiscarders() {
	if c.tty != nil {
		return
	}
	for _, pipe := range c.outputs {
		if reader, err := StartDiscarder(pipe); err == nil { // an error must not change the command's result
			reader.Release() // Main reaps the process, or exits
		}
	}
}
