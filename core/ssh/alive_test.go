package ssh

import (
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/ssh/sshconfig"
)

// deafServer answers no request until its connection is closed.
type deafServer struct {
	ssh.Conn
	closed chan struct{}
}

func (d deafServer) SendRequest(string, bool, []byte) (bool, []byte, error) {
	<-d.closed
	return false, nil, io.EOF
}

func (deafServer) ServerVersion() []byte { return []byte("SSH-2.0-deaf") }

func (d deafServer) Close() error {
	close(d.closed)
	return nil
}

func TestArrivingDataKeepsConnectionAlive(t *testing.T) {
	const timeout = 15 * time.Second
	for dataFor, want := range map[time.Duration]time.Duration{0: timeout, time.Minute: time.Minute + timeout, time.Hour: maxKeepaliveQueueTime} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			c := &Conn{activity: &activityConn{Conn: near}, client: &ssh.Client{Conn: deafServer{closed: make(chan struct{})}}, notef: t.Logf}
			var wg sync.WaitGroup
			defer wg.Wait()

			wg.Go(func() { io.Copy(io.Discard, c.activity) })
			wg.Go(func() {
				defer far.Close()
				for range dataFor / time.Second {
					time.Sleep(time.Second)
					far.Write([]byte{0})
				}
			})

			began := time.Now()
			if c.PingOrClose(timeout) || time.Since(began) != want {
				t.Errorf("with data for %v, the connection has lasted %v, want %v", dataFor, time.Since(began), want)
			}
		})
	}
}

// distantServer answers each request after a delay. Like x/crypto/ssh, it sends a request only after the previous answer.
type distantServer struct {
	ssh.Conn
	delay time.Duration
	turn  chan struct{}
}

func (d distantServer) SendRequest(string, bool, []byte) (bool, []byte, error) {
	d.turn <- struct{}{}
	time.Sleep(d.delay)
	<-d.turn
	return false, nil, nil
}

func (distantServer) ServerVersion() []byte { return []byte("SSH-2.0-distant") }

func (distantServer) Close() error { return nil }

func TestFrequentPingsKeepBusyConnectionOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		server := distantServer{delay: 10 * time.Second, turn: make(chan struct{}, 1)}
		c := &Conn{Config: &sshconfig.Config{}, activity: &activityConn{Conn: near}, client: &ssh.Client{Conn: server}}
		c.notef = func(string, ...any) {}
		var wg sync.WaitGroup
		wg.Go(func() { io.Copy(io.Discard, c.activity) })

		began := time.Now()
		for time.Since(began) < 2*maxKeepaliveQueueTime {
			far.Write([]byte{0})
			wg.Go(c.Ping)
			time.Sleep(time.Second)
		}
		hasTimedOut := !c.KeepaliveTimedOutAt().IsZero()
		far.Close()
		wg.Wait()

		if hasTimedOut {
			t.Errorf("a keepalive timed out, although the server answered each within %v", server.delay)
		}
	})
}
