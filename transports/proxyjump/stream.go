package proxyjump

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"fleet.example/fleet/plugins/sdk"
)

// route holds the links that lead to one target, one per jump host, in order. Only Transport.Dial changes it.
type route struct {
	transportHost sdk.TransportHost
	transport     *Transport
	target        sdk.Target
	links         []*jumpHostLink
	failedLink    *jumpHostLink // a new link whose login has failed; other connections wait for it until the route is closed

	closed atomic.Bool
}

// lastLink returns the link to the farthest jump host that has been reached, or nil.
func (r *route) lastLink() *jumpHostLink {
	if len(r.links) == 0 {
		return nil
	}
	return r.links[len(r.links)-1]
}

// close releases the links.
func (r *route) close() {
	if r.closed.Swap(true) {
		return
	}
	if r.failedLink != nil {
		r.failedLink.markLoginFailed()
	}
	for _, l := range slices.Backward(r.links) {
		l.release()
	}
}

// hopLossWindow is how long the plugin waits, after a stream has ended, to see whether the
// connection to a hop has ended too. If so, the plugin reports that hop as the cause.
const hopLossWindow = 100 * time.Millisecond

// firstLostHop returns the first hop whose connection has ended. That hop is the root cause, because all later hops
// are reached through it. The last result is false if no connection to a hop has ended, for example if only the
// target closed its connection.
func (r *route) firstLostHop() (sdk.Hop, string, bool) {
	if r.closed.Load() || len(r.links) == 0 {
		return sdk.Hop{}, "", false
	}

	timer := time.NewTimer(hopLossWindow)
	defer timer.Stop()

	select {
	case <-r.links[0].sshEnded:
	case <-timer.C:
	}

	for i, l := range r.links {
		if l.hasSSHEnded() {
			return r.target.Jumps[i], oneLine(l.lossReason()), !r.closed.Load()
		}
	}

	return sdk.Hop{}, "", false
}

// targetStream is the connection to the target through the jump hosts. If a jump host disconnects, Read reports that jump
// host to the host process, and then returns the error.
type targetStream struct {
	net.Conn
	route          *route
	reportLossOnce sync.Once
}

func (s *targetStream) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if err != nil {
		s.reportLossOnce.Do(func() {
			if hop, why, lost := s.route.firstLostHop(); lost {
				s.route.transportHost.Lost(context.Background(), hop.ID, why)
			}
		})
	}
	return n, err
}

// CloseWrite stops sending. Data can still be received.
func (s *targetStream) CloseWrite() error {
	if c, ok := s.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return nil
}

// Close closes the stream and releases the connections to its jump hosts. It releases them first, because closing the
// stream sends a message, which blocks while a dead connection is open.
func (s *targetStream) Close() error {
	s.route.close()
	if err := s.Conn.Close(); !errors.Is(err, io.EOF) && !s.route.lastLink().isClosed() {
		return err
	}
	return nil
}

// maxReason is the length, in bytes, at which oneLine truncates a text.
const maxReason = 500

// oneLine returns text from a server as one printable line.
func oneLine(s string) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s, "?"))
	if len(s) > maxReason {
		s = strings.ToValidUTF8(s[:maxReason], "") + "…"
	}
	return s
}
