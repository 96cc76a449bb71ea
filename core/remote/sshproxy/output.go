package sshproxy

import (
	"io"
	"sync"
	"syscall"
	"time"
)

// stderrGrace is how long a write to standard error waits for the window once ssh has closed its output.
const stderrGrace = time.Second

// output writes to one stream of a channel. It is safe for concurrent use.
//
// When its reader has left, as in ssh box cat log | less, ssh sends eow@openssh.com, and may never open the channel's window
// again. The library cannot interrupt a write that waits for the window, so each write runs in a goroutine that can be abandoned.
type output struct {
	stream   io.Writer
	isStderr bool
	closed   <-chan struct{} // see session.outputClosed

	mu          sync.Mutex
	buffer      []byte // a copy, because the caller reuses its own while an abandoned write still waits
	isAbandoned bool
}

// Write fails as a pipe does once ssh has closed its output. Standard error then keeps working for as long as ssh accepts it, and
// is discarded afterwards.
func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if !o.isAbandoned {
		if err := o.writeOrAbandon(b); err != nil {
			return 0, err
		}
	}
	if o.isAbandoned && !o.isStderr {
		return 0, syscall.EPIPE
	}
	return len(b), nil
}

func (o *output) writeOrAbandon(b []byte) error {
	o.buffer = append(o.buffer[:0], b...)
	written := make(chan error, 1)
	go func() { // this goroutine ends with the channel at the latest
		_, err := o.stream.Write(o.buffer)
		written <- err
	}()

	select {
	case err := <-written:
		return err
	case <-o.closed:
	}

	if o.isStderr {
		select {
		case err := <-written:
			return err
		case <-time.After(stderrGrace):
		}
	}

	o.isAbandoned = true
	return nil
}
