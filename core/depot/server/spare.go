package server

import (
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/core/depot"
)

// busyConnections is the number of open connections above which the depot declines optional ones. Even if all of these
// clients widen their transfers at the same moment, they fit.
const busyConnections = maxConnections / depot.MaxWidth

// admitRequest states whether the depot has connections to spare. If it has none, it refuses an optional request.
func (s *Server) admitRequest(w http.ResponseWriter, r *http.Request) (admitted bool) {
	local, isTCP := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if isTCP && s.openConns.Load() <= busyConnections {
		w.Header().Set(depot.HeaderSpare, strconv.Itoa(local.Port))
		return true
	}

	w.Header().Set(depot.HeaderSpare, depot.TextBusy)
	if r.Header.Get(depot.HeaderOptional) == "" {
		return true
	}
	w.Header().Set("Connection", "close")
	http.Error(w, "the depot has no connection to spare", http.StatusServiceUnavailable)
	return false
}

// countingListener counts its open connections, including those that a relay takes over.
type countingListener struct {
	net.Listener
	open *atomic.Int32
}

func (l countingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.open.Add(1)
	return &countedConn{conn, sync.OnceFunc(func() { l.open.Add(-1) })}, nil
}

type countedConn struct {
	net.Conn
	uncount func()
}

func (c *countedConn) Close() error {
	c.uncount()
	return c.Conn.Close()
}
