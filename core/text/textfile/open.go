package textfile

import (
	"context"
	"errors"
	"io"
	"os"
	"os/signal"
	"syscall"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/interrupt"
)

// OpenInterruptible opens a user-supplied path. Opening or reading a FIFO or terminal can block forever, so for these files
// SIGINT and SIGTERM interrupt the call, which then returns fault.ErrReadInterrupted.
func OpenInterruptible(path string) (io.ReadCloser, error) {
	if st, err := os.Stat(path); err != nil || st.Mode().IsRegular() {
		return os.Open(path)
	}
	ctx, stop := signal.NotifyContext(context.Background(), interrupt.UnlessIgnored(syscall.SIGINT, syscall.SIGTERM)...)
	f, err := callWithContext(ctx, func() (*os.File, error) { return os.Open(path) })
	if err != nil {
		stop()
		return nil, asInterruptError(err)
	}
	return interruptibleFile{WithContext(ctx, f), f, stop}, nil
}

type interruptibleFile struct {
	reader      io.Reader
	file        *os.File
	stopSignals func()
}

func (f interruptibleFile) Read(p []byte) (int, error) {
	n, err := f.reader.Read(p)
	return n, asInterruptError(err)
}

// asInterruptError translates the error of OpenInterruptible's context, which only a signal cancels during a call.
func asInterruptError(err error) error {
	if errors.Is(err, context.Canceled) {
		return fault.ErrReadInterrupted
	}
	return err
}

func (f interruptibleFile) Close() error {
	f.stopSignals()
	return f.file.Close()
}

// WithContext returns a reader that stops waiting for r when the context ends. If a read is pending at that
// moment, its bytes are lost.
func WithContext(ctx context.Context, r io.Reader) io.Reader { return &contextReader{ctx: ctx, r: r} }

type contextReader struct {
	ctx context.Context
	r   io.Reader
	buf []byte // a private buffer, because a canceled read may still complete after Read has returned
}

func (r *contextReader) Read(p []byte) (int, error) {
	if len(r.buf) < len(p) {
		r.buf = make([]byte, len(p))
	}
	buf := r.buf[:len(p)]
	n, err := callWithContext(r.ctx, func() (int, error) { return r.r.Read(buf) })
	return copy(p, buf[:n]), err
}

// callWithContext runs a call that cannot be interrupted, and returns its result. If the context ends first,
// it returns the context's error and leaves the call running.
func callWithContext[T any](ctx context.Context, call func() (T, error)) (none T, _ error) {
	if ctx.Err() != nil {
		return none, ctx.Err()
	}

	var result T
	failed := make(chan error, 1)
	go func() {
		var err error
		result, err = call()
		failed <- err
	}()

	select {
	case err := <-failed:
		return result, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}
