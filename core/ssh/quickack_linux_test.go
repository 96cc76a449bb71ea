package ssh

import (
	"io"
	"net"
	"slices"
	"testing"
	"time"
)

// The server sends its second small write only after the first one is acknowledged, as sshd does. A delayed
// acknowledgement takes at least 40 ms on Linux. The first round trips of a connection are fast even without
// withQuickAck, so the test times many round trips and checks the median.
func TestSecondSmallWriteArrivesWithoutDelay(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	raw, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()

	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}

	served := make(chan struct{})
	defer func() { server.Close(); <-served }()

	go func() {
		defer close(served)
		server.(*net.TCPConn).SetNoDelay(false)
		for b := make([]byte, 1); ; {
			if _, err := server.Read(b); err != nil {
				return
			}
			server.Write(b)
			server.Write(b)
		}
	}()

	c := withQuickAck(raw)
	took := make([]time.Duration, 61)
	for i := range took {
		began := time.Now()
		if _, err := c.Write([]byte{'x'}); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
		}
		took[i] = time.Since(began)
	}

	slices.Sort(took)
	if median := took[len(took)/2]; median >= 40*time.Millisecond {
		t.Errorf("the second write arrives after %v", median)
	}
}
