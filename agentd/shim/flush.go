package shim

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

// flushArg is the flag that makes agentd-shim flush the local file systems. Directories in which the command may have
// written follow it.
const flushArg = "--flush"

// flushTimeout is how long a slow or hung disk can delay a command's success.
const flushTimeout = time.Minute

// flushLocalFileSystems saves what a command has written, so that no power cut leaves its success recorded and its files empty
// (R51). The command has ended, so its time limit no longer applies. Nothing here can fail it.
//
// A child process does the work, because a thread that hangs in the kernel would keep this one from exiting. "program" is
// the path of agentd-shim.
func flushLocalFileSystems(program string, caught caughtSignals, dirs ...string) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer null.Close()

	attr := &os.ProcAttr{Dir: "/", Env: []string{}, Files: []*os.File{null, null, null}}
	child, err := os.StartProcess(program, append([]string{program, flushArg}, dirs...), attr)
	if err != nil {
		return
	}
	defer child.Release()

	awaitFlush(caught, func() bool {
		pid, _ := syscall.Wait4(child.Pid, nil, syscall.WNOHANG, nil)
		return pid != 0
	})
}

// awaitFlush waits until hasEnded() reports true, or for flushTimeout. A shutdown also ends the wait: it flushes the disks
// itself, and would otherwise cost a script that reboots its result.
func awaitFlush(caught caughtSignals, hasEnded func() bool) {
	timeout := time.After(flushTimeout)
	for !hasEnded() {
		select {
		case <-caught.childExits:
		case <-caught.sigterms:
			return
		case <-timeout:
			return
		}
	}
}

// flushBeforeSuccess flushes for a session with Config.FlushesOnSuccess. A carrier that has left a result has done so already.
func (s *session) flushBeforeSuccess(exitCode int, cutOffCause string) {
	succeeded := exitCode == 0 && cutOffCause == ""
	if s.cfg.FlushesOnSuccess && succeeded && !HasMarker(s.cfg.SessionDir, ResultFile) {
		flushLocalFileSystems(ownProgram(), s.hostSignals, s.cfg.Cwd, s.cfg.SessionDir)
	}
}

// FlushForCarrier is for a carrier that records a success itself, without a Step. "program" is the path of agentd-shim.
func FlushForCarrier(program string, c *Config) {
	caught := caughtSignals{childExits: make(chan os.Signal, 1), sigterms: make(chan os.Signal, 1)}
	signal.Notify(caught.childExits, syscall.SIGCHLD)
	defer signal.Stop(caught.childExits)
	signal.Notify(caught.sigterms, syscall.SIGTERM)
	defer signal.Stop(caught.sigterms)

	flushLocalFileSystems(program, caught, c.Cwd)
}

// ownProgram returns the path of this program, or "", which no process can be started from.
func ownProgram() string {
	self, _ := os.Executable()
	return self
}
