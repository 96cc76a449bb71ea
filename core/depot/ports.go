package depot

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/url"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/alpn"
)

// Many networks allow only port 443. The plane listens there, and hands connections over to a depot on the same host (see
// package handover). A client with a pin therefore has two ports to choose from.
//
// Connections race, never requests: a request is sent once, over a connection that has passed the pin check.

const (
	planePort = "443"
	// portHeadStart is the least time that one port gets to accept a connection before the other is tried too.
	portHeadStart = 300 * time.Millisecond
	// handshakeHeadStart is the least time that one port's TLS handshake gets before the other's begins. Some firewalls
	// accept every connection and then drop its data.
	handshakeHeadStart = 3 * time.Second
	// timeoutAfterRefusal is how long port 443 gets to accept a connection once the depot's own port has refused one. The depot is
	// probably down, and a host that drops port 443 must not delay that error for long.
	timeoutAfterRefusal = 2 * time.Second
)

// CertificateName is the common name in depotd's certificate.
const CertificateName = "fleet depot"

var errNotDepotd = errors.New("the server there is not depotd")

// PortHistory remembers the last successful connection to a depot, so that the next one neither waits for a blocked port nor
// mistakes a slow link for one. The zero value is ready, and is safe for concurrent use.
type PortHistory struct {
	usedPlanePort       atomic.Bool
	lastConnectDuration atomic.Int64 // a time.Duration, including the TLS handshake
}

// adaptTimeout returns how long to wait for a step that takes at most "usual" on a fast link.
func (h *PortHistory) adaptTimeout(usual time.Duration) time.Duration {
	return min(max(usual, 2*time.Duration(h.lastConnectDuration.Load())), connectTimeout)
}

// AlsoTriesPlanePort reports whether clients also try port 443. On loopback they do not, because no firewall is in the way.
func (l Location) AlsoTriesPlanePort() bool {
	u, err := url.Parse(l.URL)
	if err != nil || l.Pin == "" || u.Port() == "" || u.Port() == planePort {
		return false
	}
	return u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback()
}

// bothPortsError means that both ports failed. Only the depot's own port determines the kind of failure, because any server
// may be listening on port 443.
type bothPortsError struct{ ownPortErr, planePortErr error }

func (e *bothPortsError) Error() string { return e.ownPortErr.Error() }

// dualPortDialer opens TLS connections on whichever port works.
type dualPortDialer struct {
	dialTCP         dialFunc
	config          *tls.Config
	history         *PortHistory
	activeDualDials atomic.Int32 // the number of unfinished dials that have tried both ports
}

// portAttempt is the attempt to connect to one port.
type portAttempt struct {
	address     string
	isPlanePort bool
	tcpOpenedAt atomic.Pointer[time.Time] // when the port accepted the connection
	failed      chan struct{}

	// The result, which is valid once the attempt has ended.
	conn    net.Conn
	elapsed time.Duration
	err     error
}

// dial is an http.Transport.DialTLSContext.
func (d *dualPortDialer) dial(ctx context.Context, _, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}

	own := &portAttempt{address: address, failed: make(chan struct{})}
	plane := &portAttempt{address: net.JoinHostPort(host, planePort), isPlanePort: true, failed: make(chan struct{})}
	winner := d.race(ctx, own, plane)
	if winner == nil {
		return nil, &bothPortsError{own.err, plane.err}
	}

	for _, a := range []*portAttempt{own, plane} {
		if a != winner && a.conn != nil {
			a.conn.Close()
		}
	}

	d.history.usedPlanePort.Store(winner == plane)
	d.history.lastConnectDuration.Store(int64(winner.elapsed))
	return winner.conn, nil
}

// race returns the first attempt that succeeds, or nil. Neither attempt is still running when it returns.
func (d *dualPortDialer) race(ctx context.Context, own, plane *portAttempt) *portAttempt {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(ctx, connectTimeout+defaultIdleTimeout)
	defer cancel()
	ended := make(chan *portAttempt, 2)
	start := func(a, rival *portAttempt) {
		running.Go(func() {
			if a.err = d.connect(ctx, a, rival); a.err != nil {
				close(a.failed)
			}
			ended <- a
		})
	}
	first, second := own, plane
	if d.history.usedPlanePort.Load() {
		first, second = plane, own
	}

	start(first, second)
	result := awaitAttempt(ended, d.history.adaptTimeout(portHeadStart))
	if result == nil && first.tcpOpenedAt.Load() != nil {
		result = awaitAttempt(ended, d.history.adaptTimeout(handshakeHeadStart))
	}
	if result != nil && result.err == nil {
		return result
	}

	start(second, first)
	d.activeDualDials.Add(1)
	defer d.activeDualDials.Add(-1)

	if result == nil {
		result = <-ended
	}
	if result.err == nil {
		return result
	}
	if result == own && errors.Is(own.err, syscall.ECONNREFUSED) {
		timeout := d.history.adaptTimeout(timeoutAfterRefusal)
		giveUp := time.AfterFunc(timeout, func() {
			if plane.tcpOpenedAt.Load() == nil {
				d.history.lastConnectDuration.Store(int64(timeout)) // a firewall on a slow link refuses too, so wait longer next time
				cancel()
			}
		})
		defer giveUp.Stop()
	}

	if last := <-ended; last.err == nil {
		return last
	}

	return nil
}

func awaitAttempt(ended <-chan *portAttempt, limit time.Duration) *portAttempt {
	select {
	case a := <-ended:
		return a
	case <-time.After(limit):
		return nil
	}
}

// connect performs an attempt. A handshake costs kilobytes, so if the rival has begun one, connect waits until that
// one fails or stalls.
func (d *dualPortDialer) connect(ctx context.Context, a, rival *portAttempt) error {
	began := time.Now()
	raw, err := d.dialTCP(ctx, "tcp", a.address)
	if err != nil {
		return err
	}

	opening := time.Since(began)
	rivalOpened := rival.tcpOpenedAt.Load()
	a.tcpOpenedAt.Store(new(time.Now()))
	if rivalOpened != nil {
		select {
		case <-rival.failed:
		case <-time.After(d.history.adaptTimeout(handshakeHeadStart) - time.Since(*rivalOpened)):
		case <-ctx.Done():
			raw.Close()
			return ctx.Err()
		}
	}

	began = time.Now()
	if a.conn, err = d.handshake(ctx, raw, a); err != nil {
		raw.Close()
		return err
	}

	a.elapsed = opening + time.Since(began)
	return nil
}

func (d *dualPortDialer) handshake(ctx context.Context, raw net.Conn, a *portAttempt) (net.Conn, error) {
	config := d.config.Clone()
	config.ServerName, _, _ = net.SplitHostPort(a.address)
	if a.isPlanePort { // without HTTP in the list, a web server or an older plane rejects the hello instead of sending its certificates
		config.NextProtos = []string{alpn.Depot}
	}

	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, err
	}

	// A pinned bucket may share its certificate with a website on port 443.
	if a.isPlanePort && conn.ConnectionState().PeerCertificates[0].Subject.CommonName != CertificateName {
		return nil, errNotDepotd
	}

	return conn, nil
}
