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
func (r *muxRun) forwardInput() {
	r.socket.clearReadTimeout()
	buf := make([]byte, MaxInput)
	enlarged := false
	for {
		if _, err := r.socket.Read(buf[:1]); err != nil {
			return
		}

		n, err := r.readStdinKeepLock(buf) // after an error, an empty frame ends the input
		if err != nil && r.isTerminalGone(err) {
			r.inputMu.Unlock()
			r.sendFrame(Signal, int64(syscall.SIGHUP), nil) // the window was closed, and nobody has ended the input
			return
		}

		if err != nil && !stdio.IsEndOfInput(err) {
			r.stdinErr.Store(&err)
		}

		r.recordInput(buf[:n])
		r.inputMu.Unlock()

		if r.inputBytesRead > pipeSize && !enlarged {
			enlarged = true
			enlargePipe(int(r.stdin.Fd()), 2*MaxInput)
		}

		if r.sendFrame(Input, int64(n), buf[:n]) != nil {
			return
		}
	}
}

// isTerminalGone reports whether a read failed because the terminal was closed. After Ctrl-D, the terminal still has a width.
func (r *muxRun) isTerminalGone(readErr error) bool {
	if r.streamFlags&StdinTerminal == 0 {
		return false
	}
	return readErr != io.EOF || terminalWidth(int(r.stdin.Fd())) == 0
}

// readStdinKeepLock reads standard input, and returns with r.inputMu held. It waits without the lock, because rejoinArgs needs it.
func (r *muxRun) readStdinKeepLock(buf []byte) (int, error) {
	for {
		for !stdio.WaitReadable(int(r.stdin.Fd()), time.Hour) {
		}

		r.inputMu.Lock()
		n, err := r.stdin.Read(buf)
		if !errors.Is(err, syscall.EAGAIN) {
			return n, err
		}
		r.inputMu.Unlock()
		stdio.NewBlockingFile(r.stdin).AwaitInput()
	}
}

// recordInput records input that was read. The caller holds r.inputMu.
func (r *muxRun) recordInput(p []byte) {
	for len(p) > 0 {
		at := int(r.inputBytesRead % inputReplaySize)
		n := min(len(p), inputReplaySize-at)
		if at == len(r.inputRing) {
			if at > pipeSize && cap(r.inputRing) < inputReplaySize { // spare a large input the copies of further growth
				r.inputRing = slices.Grow(r.inputRing, inputReplaySize-at)
			}
			r.inputRing = append(r.inputRing, p[:n]...)
		} else {
			copy(r.inputRing[at:], p[:n])
		}
		r.inputBytesRead += int64(n)
		p = p[n:]
	}
}

// recentInput returns the kept input in its original order.
func (r *muxRun) recentInput() []byte {
	oldest := r.inputBytesRead % inputReplaySize
	return slices.Concat(r.inputRing[oldest:], r.inputRing[:oldest])
}

// saveInputForRejoin writes r.inputRing to an unlinked file. It returns a descriptor that fleet-host inherits, or 0
// if there is no input or the file cannot be written.
func (r *muxRun) saveInputForRejoin() int {
	if len(r.inputRing) == 0 {
		return 0
	}

	path := clipath.SocketDir(os.Getenv, os.Getuid()) + "/input-" + r.sessionID
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return 0
	}
	defer f.Close()

	os.Remove(path)
	if _, err := f.Write(r.recentInput()); err != nil {
		return 0
	}

	fd, err := syscall.Dup(int(f.Fd())) // unlike f, the copy stays open across exec
	if err != nil {
		return 0
	}

	return fd
}
