package reverse

import (
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestListensOnlyOnLoopback(t *testing.T) {
	for _, address := range []string{"", ":0", "0.0.0.0:0", "[::]:0", "localhost:0", "@abstract", "relative.sock"} {
		if l, leave, err := new(Set).Open("id", Endpoint{Address: address}); err == nil {
			t.Errorf("%q listens on %s", address, l.Address())
			leave()
		}
	}
}

func TestReplacesOnlyOwnOrDeadSockets(t *testing.T) {
	dir, err := os.MkdirTemp("/tmp", "rev")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	var s Set
	refused := func(path, why string) {
		t.Helper()
		if _, _, err := s.Open("other", Endpoint{Address: path}); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%s: want %q, got %v", path, why, err)
		}
	}

	if err := os.WriteFile(dir+"/file", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	refused(dir+"/file", "file exists")
	refused(dir+"/"+strings.Repeat("x", 100), "too long")
	dead, err := net.ListenUnix("unix", &net.UnixAddr{Name: dir + "/s"})
	if err != nil {
		t.Fatal(err)
	}

	dead.SetUnlinkOnClose(false)
	dead.Close()
	var leave [2]func()
	for i := range leave {
		if _, leave[i], err = s.Open("id", Endpoint{Address: dir + "/s"}); err != nil {
			t.Fatal(err)
		}
	}

	leave[0]() // the first client leaves; this must not remove the socket of the second one
	refused(dir+"/s", "already in use")
	leave[1]()
	if _, err := os.Lstat(dir + "/s"); err == nil {
		t.Error("the socket stays after its client has gone")
	}
}

// idle is a listener to which nobody connects.
type idle struct {
	net.Listener
	once   sync.Once
	closed chan struct{}
}

func (l *idle) Accept() (net.Conn, error) { <-l.closed; return nil, net.ErrClosed }
func (l *idle) Close() error              { l.once.Do(func() { close(l.closed) }); return nil }

func TestListenerEndsAMinuteAfterTheLastHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, agent := net.Pipe()
		time.AfterFunc(wire.ReverseHeartbeat, func() { client.Write([]byte{0}) })
		began := time.Now()
		(&Listener{sockets: []net.Listener{&idle{closed: make(chan struct{})}}}).Serve(t.Context(), agent)
		if took := time.Since(began); took != wire.ReverseHeartbeat+time.Minute {
			t.Errorf("the listener ended after %v", took)
		}
	})
}
