package sshproxy

import (
	"errors"
	"io"
	"syscall"
	"testing"
	"testing/synctest"
)

func TestClosedOutputEndsWriteThatWaitsForWindow(t *testing.T) {
	for _, row := range []struct {
		name     string
		isStderr bool
		want     error
	}{
		{"standard output fails as a pipe does", false, syscall.EPIPE},
		{"standard error is discarded", true, nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				unread, stream := io.Pipe()
				defer unread.Close()
				closed := make(chan struct{})
				out := &output{stream: stream, isStderr: row.isStderr, closed: closed}

				results := make(chan error, 2)
				go func() {
					for range cap(results) {
						_, err := out.Write([]byte("text"))
						results <- err
					}
				}()
				synctest.Sleep(10 * stderrGrace)
				if len(results) > 0 {
					t.Fatal("a write did not wait for a slow reader")
				}

				close(closed)
				for range cap(results) {
					if err := <-results; !errors.Is(err, row.want) {
						t.Errorf("got %v, want %v", err, row.want)
					}
				}
			})
		})
	}
}
