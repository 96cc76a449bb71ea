package proxyjump

import (
	"context"
	"net"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/plugins/sdk"
)

// route holds the chain of SSH connections that leads to a target, one per jump host, in order.
type route struct {
	th        sdk.TransportHost
	transport *Transport
	jumps     []sdk.Hop

	mu      sync.Mutex
	clients []*ssh.Client
	ended   []chan struct{} // one channel per hop, closed when the hop's connection has ended
	why     []error         // one error per hop: why its connection ended; valid after the hop's channel is closed
	closed  bool
}

func (r *route) add(c *ssh.Client) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		c.Close()
	}
	i, ended := len(r.clients), make(chan struct{})
	r.clients, r.ended, r.why = append(r.clients, c), append(r.ended, ended), append(r.why, nil)
	go func() { // this goroutine ends when the connection ends; route.close closes the connection
		err := c.Wait()
		r.mu.Lock()
		r.why[i] = err
		r.mu.Unlock()
		close(ended)
	}()
}

// r.close closes the connections, starting with the one to the last jump host.
func (r *route) close() {
	r.mu.Lock()
	if r.closed {
		r.mu.Unlock()
		return
	}
	r.closed = true
	clients := r.clients
	r.mu.Unlock()
	for i := len(clients) - 1; i >= 0; i-- {
		clients[i].Close()
	}
	r.transport.mu.Lock()
	defer r.transport.mu.Unlock()
	delete(r.transport.open, r)
}

// settleTime is how long the plugin waits, after a stream has ended, to see whether the
// connection to a hop has ended too. If so, the plugin reports that hop as the cause.
const settleTime = 100 * time.Millisecond

// r.lost returns the first hop whose connection has ended. That hop is the root cause, because all later hops
// are reached through it. The last result is false if no connection to a hop has ended, for example if only the
// target closed its connection.
func (r *route) lost() (sdk.Hop, string, bool) {
	r.mu.Lock()
	ended, closed := r.ended, r.closed
	r.mu.Unlock()
	if closed || len(ended) == 0 {
		return sdk.Hop{}, "", false
	}
	timer := time.NewTimer(settleTime)
	defer timer.Stop()
	select {
	case <-ended[0]:
	case <-timer.C:
	}
	for i, e := range ended {
		select {
		case <-e:
		default:
			continue
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		text := "the connection was lost"
		if err := r.why[i]; err != nil {
			text += ": " + err.Error()
		}
		return r.jumps[i], oneLine(text), true
	}
	return sdk.Hop{}, "", false
}

// stream is the connection to the target through the jump hosts. If a jump host disconnects, Read reports that jump
// host to the host process, and then returns the error.
type stream struct {
	net.Conn
	route *route
	end   sync.Once
}

func (s *stream) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if err != nil {
		s.end.Do(func() {
			if hop, why, lost := s.route.lost(); lost {
				s.route.th.Lost(context.Background(), hop.ID, why)
			}
		})
	}
	return n, err
}

// CloseWrite stops sending. Data can still be received.
func (s *stream) CloseWrite() error {
	if c, ok := s.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return nil
}

// Close closes the stream and the connections to its jump hosts.
func (s *stream) Close() error {
	err := s.Conn.Close()
	s.route.close()
	return err
}

// maxReason is the length, in bytes, at which oneLine truncates a text.
const maxReason = 500

// oneLine returns text from a server as one printable line.
func oneLine(s string) string {
	s = strings.Map(func(r rune) rune {
		if r < 0x20 || r >= 0x7f && r < 0xa0 {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s, "?"))
	if len(s) > maxReason {
		s = strings.ToValidUTF8(s[:maxReason], "") + "…"
	}
	return s
}
