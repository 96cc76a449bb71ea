package socket_test

import (
	"errors"
	"io"
	"os"
	"runtime"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/system/socket"
)

// pipeEnd is one end of a stream in memory that can be half-closed.
type pipeEnd struct {
	*io.PipeReader
	*io.PipeWriter
}

func (p pipeEnd) CloseWrite() error { return p.PipeWriter.Close() }
func (p pipeEnd) Close() error      { return errors.Join(p.PipeReader.Close(), p.PipeWriter.Close()) }

func newPipe(t *testing.T) (outer, inner pipeEnd) {
	outer.PipeReader, inner.PipeWriter = io.Pipe()
	inner.PipeReader, outer.PipeWriter = io.Pipe()
	t.Cleanup(func() { inner.Close() })
	return outer, inner
}

// probedEnd carries its bytes in memory, so that the test's clock can advance, but is probed through a real socket.
type probedEnd struct {
	pipeEnd
	socket *os.File
}

func (p probedEnd) SyscallConn() (syscall.RawConn, error) { return p.socket.SyscallConn() }

// runningSplice has the outer ends of a HopSplice.
type runningSplice struct {
	hop, far         pipeEnd
	hopSocket        int
	hopGone, farLost chan struct{}
	ended            chan struct{}
}

func startSplice(t *testing.T, noDrainTimeout bool) *runningSplice {
	sockets, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	probed := os.NewFile(uintptr(sockets[1]), "hop")
	t.Cleanup(func() {
		syscall.Close(sockets[0])
		probed.Close()
	})

	s := &runningSplice{hopSocket: sockets[0], hopGone: make(chan struct{}), farLost: make(chan struct{}), ended: make(chan struct{})}
	var hop, far pipeEnd
	s.hop, hop = newPipe(t)
	s.far, far = newPipe(t)
	go func() {
		defer close(s.ended)
		socket.HopSplice{
			Hop: probedEnd{hop, probed}, Far: far, HopGone: s.hopGone, FarLost: s.farLost, NoDrainTimeout: noDrainTimeout,
		}.Run()
	}()
	return s
}

// stallUpload sends bytes that the far end does not read.
func (s *runningSplice) stallUpload() { io.WriteString(s.hop, "last bytes") }

func (s *runningSplice) closeHop() {
	s.hop.Close()
	syscall.Shutdown(s.hopSocket, syscall.SHUT_RDWR)
}

func TestHopSpliceEndsWithItsHop(t *testing.T) { // R60
	const never = time.Hour
	for _, c := range []struct {
		name           string
		linuxOnly      bool
		noDrainTimeout bool
		steps          func(*runningSplice)
		want           time.Duration
	}{
		{name: "hop half-closes", want: never, steps: func(s *runningSplice) {
			s.hop.CloseWrite()
			syscall.Shutdown(s.hopSocket, syscall.SHUT_WR)
		}},
		{name: "far end half-closes", want: never, steps: func(s *runningSplice) { s.far.CloseWrite() }},
		{name: "far end half-closes and reads slowly", want: never, steps: func(s *runningSplice) {
			s.far.CloseWrite()
			s.stallUpload()
			s.closeHop()
		}},
		{name: "far end stops reading", want: never, steps: func(s *runningSplice) {
			s.far.PipeReader.Close()
			s.stallUpload()
		}},
		{name: "both half-close", want: 0, steps: func(s *runningSplice) {
			s.hop.CloseWrite()
			s.far.CloseWrite()
		}},
		{name: "far end is reset", want: 0, steps: func(s *runningSplice) { s.far.PipeWriter.CloseWithError(syscall.ECONNRESET) }},
		{name: "far end is lost", want: 0, steps: func(s *runningSplice) {
			s.far.Close()
			close(s.farLost)
		}},
		{name: "hop closes", want: 2 * time.Second, steps: (*runningSplice).closeHop},
		{name: "hop closes during an upload", want: 32 * time.Second, steps: func(s *runningSplice) {
			s.stallUpload()
			s.closeHop()
		}},
		{name: "hop closes, and the command still runs", noDrainTimeout: true, want: never, steps: func(s *runningSplice) {
			s.stallUpload()
			s.closeHop()
		}},
		{name: "hop only stops reading", linuxOnly: true, want: 32 * time.Second, steps: func(s *runningSplice) {
			s.stallUpload()
			syscall.Shutdown(s.hopSocket, syscall.SHUT_RD)
		}},
		{name: "hop is reported gone", want: 30 * time.Second, steps: func(s *runningSplice) {
			s.stallUpload()
			close(s.hopGone)
		}},
	} {
		if c.linuxOnly && runtime.GOOS != "linux" {
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := startSplice(t, c.noDrainTimeout)
				start := time.Now()
				c.steps(s)
				select {
				case <-s.ended:
				case <-time.After(never):
				}
				if got := time.Since(start); got != c.want {
					t.Errorf("the splice ran for %v, want %v", got, c.want)
				}

				s.hop.Close()
				s.far.Close()
				<-s.ended
			})
		})
	}
}

// A server can reject an upload with a response, and close before it has read everything.
func TestHopSpliceDeliversResponseAfterFailedUpload(t *testing.T) { // R60
	synctest.Test(t, func(t *testing.T) {
		s := startSplice(t, false)
		s.far.PipeReader.Close()
		for range 3 { // the client reads only after its upload
			s.stallUpload()
		}

		go func() {
			io.WriteString(s.far, "too large")
			s.far.Close()
		}()
		if got, err := io.ReadAll(s.hop); string(got) != "too large" || err != nil {
			t.Errorf("got %q, error %v; want the response", got, err)
		}
		<-s.ended
	})
}
