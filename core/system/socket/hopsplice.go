package socket

import (
	"errors"
	"io"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// hopProbeInterval is how often a HopSplice checks that its hop still reads.
	hopProbeInterval = 2 * time.Second
	// drainTimeout is how long the last bytes of a hop that is gone wait for a slow receiver.
	drainTimeout = 30 * time.Second
)

// HopSplice joins a stream to the next hop on fleet's own route: another fleet process, or the SSH server between two of them.
//
// Invariant (R60): the two directions end independently, as with ssh -L, and a half-close has no time limit. A hop stops
// reading only if its command or connection has ended, and the splice then ends even if Far neither closes nor reads.
// Far is never probed, because a user's program can look gone while it still has data to deliver.
type HopSplice struct {
	Hop, Far io.ReadWriter
	HopGone  <-chan struct{} // optional; reports that the hop is gone where a probe cannot tell
	FarLost  <-chan struct{} // optional; closed when Far can receive nothing more
	// NoDrainTimeout is for the command itself. As long as it runs, a slow Far gets all that a finished hop has left behind.
	NoDrainTimeout bool
}

// Run copies in both directions, and returns the error of the copy to the hop. The caller must close both streams
// afterward, which ends the goroutines.
func (s HopSplice) Run() error {
	fromHop := make(chan struct{})
	go func() {
		_, err := CopyAdaptive(s.Far, s.Hop)
		CloseWrite(s.Far)
		close(fromHop)

		// If Far has stopped reading, its response must still arrive, and the peer may read it only after its own write.
		if err != nil {
			io.Copy(io.Discard, s.Hop)
		}
	}()

	toHop := make(chan error, 1)
	go func() {
		_, err := CopyAdaptive(s.Hop, s.Far)
		toHop <- err
	}()

	gone, err := s.awaitCopyToHop(toHop)
	if !gone && err != nil && !errors.Is(err, io.EOF) { // a closed SSH channel fails with io.EOF
		return err
	}

	if !gone {
		CloseWrite(s.Hop) // the hop looks gone from here on, so it cannot be probed any more
		select {
		case <-fromHop:
			return nil
		case <-s.FarLost:
			return nil
		case <-s.HopGone:
		}
	}

	var overdue <-chan time.Time
	if !s.NoDrainTimeout {
		overdue = time.After(drainTimeout)
	}
	select {
	case <-fromHop:
	case <-overdue:
	}
	return err
}

// awaitCopyToHop waits until the copy to the hop has ended, or the hop is gone.
func (s HopSplice) awaitCopyToHop(toHop <-chan error) (gone bool, _ error) {
	probe := time.NewTicker(hopProbeInterval)
	defer probe.Stop()

	for {
		select {
		case err := <-toHop:
			return err != nil && isReaderGone(s.Hop), err
		case <-s.HopGone:
			return true, nil
		case <-probe.C:
			if isReaderGone(s.Hop) {
				return true, nil
			}
		}
	}
}

// isReaderGone reports whether a write to a socket or pipe would fail, without writing. It is false for a writer that
// has no descriptor.
func isReaderGone(w io.Writer) (gone bool) {
	raw, err := RawConn(w)
	if err != nil {
		return false
	}

	err = raw.Control(func(fd uintptr) {
		// Ask only about writing. macOS also reports POLLHUP for a half-close if it is asked about anything else.
		state := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}
		unix.Poll(state, 0)
		gone = state[0].Revents&(unix.POLLHUP|unix.POLLERR) != 0

		// While sshd has bytes of a closed channel left to deliver, it only stops reading. Linux has no event for that.
		if runtime.GOOS == "linux" && !gone {
			gone = unix.Send(int(fd), nil, unix.MSG_NOSIGNAL) == unix.EPIPE
		}
	})
	return gone || err != nil
}

// RawConn returns the descriptor of a socket or a file. A wrapper uses it to implement syscall.Conn.
func RawConn(w io.Writer) (syscall.RawConn, error) {
	if s, ok := w.(syscall.Conn); ok {
		return s.SyscallConn()
	}
	return nil, errors.ErrUnsupported
}
