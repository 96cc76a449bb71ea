package frontend

import (
	"errors"
	"io"
	"os"
	"slices"
	"syscall"
	"time"

	"fleet.example/fleet/core/system/clipath"
	"fleet.example/fleet/core/system/stdio"
)

// forwardInput sends standard input to the mux, which requests each piece by writing one byte to the socket.
// Waiting for input cannot be interrupted, so this goroutine may run until the process exits.
func (a *muxRun) forwardInput() {
	a.socket.clearReadTimeout()
	buf := make([]byte, MaxInput)
	enlarged := false
	for {
		if _, err := a.socket.Read(buf[:1]); err != nil {
			return
		}

		n, err := a.readStdinKeepLock(buf) // after an error, an empty frame ends the input
		if err != nil && a.streamFlags&StdinTerminal != 0 && (err != io.EOF || terminalWidth(int(a.stdin.Fd())) == 0) {
			a.inputMu.Unlock()
			a.sendFrame(Signal, int64(syscall.SIGHUP), nil) // the window was closed, and nobody has ended the input
			return
		}

		if err != nil && !stdio.IsEndOfInput(err) {
			a.stdinErr.Store(&err)
		}

		a.recordInput(buf[:n])
		a.inputMu.Unlock()

		if a.inputBytesRead > pipeSize && !enlarged {
			enlarged = true
			enlargePipe(int(a.stdin.Fd()), 2*MaxInput)
		}

		if a.sendFrame(Input, int64(n), buf[:n]) != nil {
			return
		}
	}
}

// readStdinKeepLock reads standard input, and returns with a.inputMu held. It waits without the lock, because rejoinArgs needs it.
func (a *muxRun) readStdinKeepLock(buf []byte) (int, error) {
	for {
		for !stdio.WaitReadable(int(a.stdin.Fd()), time.Hour) {
		}

		a.inputMu.Lock()
		n, err := a.stdin.Read(buf)
		if !errors.Is(err, syscall.EAGAIN) {
			return n, err
		}
		a.inputMu.Unlock()
		stdio.NewBlockingFile(a.stdin).AwaitInput()
	}
}

// recordInput records input that was read. The caller holds a.inputMu.
func (a *muxRun) recordInput(p []byte) {
	for len(p) > 0 {
		at := int(a.inputBytesRead % inputReplaySize)
		n := min(len(p), inputReplaySize-at)
		if at == len(a.inputRing) {
			if at > pipeSize && cap(a.inputRing) < inputReplaySize { // spare a large input the copies of further growth
				a.inputRing = slices.Grow(a.inputRing, inputReplaySize-at)
			}
			a.inputRing = append(a.inputRing, p[:n]...)
		} else {
			copy(a.inputRing[at:], p[:n])
		}
		a.inputBytesRead += int64(n)
		p = p[n:]
	}
}

// recentInput returns the kept input in its original order.
func (a *muxRun) recentInput() []byte {
	oldest := a.inputBytesRead % inputReplaySize
	return slices.Concat(a.inputRing[oldest:], a.inputRing[:oldest])
}

// saveInputForRejoin writes a.inputRing to an unlinked file. It returns a descriptor that fleet-host inherits, or 0
// if there is no input or the file cannot be written.
func (a *muxRun) saveInputForRejoin() int {
	if len(a.inputRing) == 0 {
		return 0
	}

	path := clipath.SocketDir(os.Getenv, os.Getuid()) + "/input-" + a.sessionID
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return 0
	}
	defer f.Close()

	os.Remove(path)
	if _, err := f.Write(a.recentInput()); err != nil {
		return 0
	}

	fd, err := syscall.Dup(int(f.Fd())) // unlike f, the copy stays open across exec
	if err != nil {
		return 0
	}

	return fd
}
