// Package port reserves TCP ports on the loopback interface for programs that tests
// start.
//
// Tests must not open a listener on port 0, close it and then use its port. The kernel can
// give the port to another program meanwhile, and a client that dials the port while nobody
// listens can even connect to itself. The ports of this package are below the range from
// which the kernel chooses, and two test processes never get the same port.
package port

import (
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// The package reserves only ports below 32768, because the kernel chooses its ports from 32768
// on (ip_local_port_range).
const lowest, highest = 10240, 32768

// reserved contains a UDP socket for each reserved port. The sockets stay open until the process
// ends. Another process that uses this package cannot bind the same UDP port, so it reserves
// another one.
var reserved struct {
	sync.Mutex
	conns []net.PacketConn
}

// Reserve returns an address on 127.0.0.1, as host:port. Nothing listens there.
func Reserve() (string, error) {
	reserved.Lock()
	defer reserved.Unlock()

	for range 1000 {
		addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(lowest+rand.IntN(highest-lowest)))
		c, err := net.ListenPacket("udp", addr)
		if err != nil {
			continue
		}

		l, err := net.Listen("tcp", addr)
		if err != nil {
			c.Close()
			continue
		}

		reserved.conns = append(reserved.conns, c)
		return addr, l.Close()
	}

	return "", errors.New("cannot reserve a port: 1000 ports below 32768 are in use")
}
