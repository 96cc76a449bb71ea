package swarm

import (
	"net/http"
	"sync/atomic"
)

// Separate makes each machine open its own connections from now on, as real machines do.
func (s *Swarm) Separate() {
	s.separate.Store(true)
	s.transport.CloseIdleConnections()
}

// network is the transport of one client.
type network struct {
	s   *Swarm
	own atomic.Pointer[http.Transport] // nil while the machines share connections
}

func (n *network) RoundTrip(r *http.Request) (*http.Response, error) {
	if !n.s.separate.Load() {
		return n.s.transport.RoundTrip(r)
	}
	if n.own.Load() == nil {
		own := n.s.transport.Clone()
		own.MaxConnsPerHost, own.MaxIdleConnsPerHost = 2, 1 // as in agentd
		n.own.CompareAndSwap(nil, own)
	}
	return n.own.Load().RoundTrip(r)
}

// CloseIdleConnections leaves the shared connections open, because other machines use them.
func (n *network) CloseIdleConnections() {
	if own := n.own.Load(); own != nil {
		own.CloseIdleConnections()
	}
}
