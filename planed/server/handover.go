package server

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"

	"fleet.example/fleet/core/protocol/alpn"
	"fleet.example/fleet/core/system/handover"
)

// errHandedOver ends the plane's side of a handshake that the depot continues.
var errHandedOver = errors.New("handed over to the depot")

var errHandoverFailed = errors.New("cannot hand the connection over to the depot")

// routeClientHello is the tls.Config.GetConfigForClient hook of the public listener. It passes the depot's clients on to
// the depot, and queues all others for a handshake.
func (s *Server) routeClientHello(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	d, ok := hello.Conn.(*guardedConn)
	if !ok || !slices.Contains(hello.SupportedProtos, alpn.Depot) {
		return s.handshakes.admit(hello)
	}
	defer d.Close() // before crypto/tls can write an alert into the depot's stream

	tcp, ok := d.Conn.(*net.TCPConn)
	if !ok {
		return nil, errors.ErrUnsupported
	}

	if err := handover.SendConn(handover.DepotSocketPath, tcp, d.takeHello()); err != nil {
		return nil, fmt.Errorf("%w: %w", errHandoverFailed, err)
	}

	return nil, errHandedOver
}

// recordHello keeps a new connection's first bytes, because the depot needs them if the connection is handed over.
func (c *guardedConn) recordHello(read []byte) {
	if !c.helloTaken && len(c.recordedHello) <= handover.MaxHelloBytes {
		c.recordedHello = append(c.recordedHello, read...)
	}
}

// takeHello stops the recording and returns it.
func (c *guardedConn) takeHello() []byte {
	hello := c.recordedHello
	c.recordedHello = nil
	c.helloTaken = true
	return hello
}
