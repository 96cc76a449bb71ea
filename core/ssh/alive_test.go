package ssh

import (
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"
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
