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

var errHandover = errors.New("cannot hand the connection over to the depot")

// greet is the tls.Config.GetConfigForClient hook of the public listener. It passes the depot's clients on to the depot, and
// queues all others for a handshake.
func (s *Server) greet(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	d, ok := hello.Conn.(*guarded)
	if !ok || !slices.Contains(hello.SupportedProtos, alpn.Depot) {
		return s.handshakes.admit(hello)
	}
	defer d.Close() // before crypto/tls can write an alert into the depot's stream

	tcp, ok := d.Conn.(*net.TCPConn)
	if !ok {
		return nil, errors.ErrUnsupported
	}

	if err := handover.Send(handover.Socket, tcp, d.takeHello()); err != nil {
		return nil, fmt.Errorf("%w: %w", errHandover, err)
	}

	return nil, errHandedOver
}

// recordHello keeps a new connection's first bytes, because the depot needs them if the connection is handed over.
func (d *guarded) recordHello(read []byte) {
	if !d.greeted && len(d.hello) <= handover.MaxHello {
		d.hello = append(d.hello, read...)
	}
}

// takeHello stops the recording and returns it.
func (d *guarded) takeHello() []byte {
	hello := d.hello
	d.hello = nil
	d.greeted = true
	return hello
}
