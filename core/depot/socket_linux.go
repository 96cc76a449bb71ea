package depot

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// limitUnsentBytes keeps little more in a socket's buffer than is on its way, so that writes show the link's throughput.
func limitUnsentBytes(conn net.Conn) {
	control(conn, func(fd int) { unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, 128<<10) })
}

// control calls use() if conn is an open TCP connection.
func control(conn net.Conn, use func(fd int)) {
	if tcp, isTCP := conn.(*net.TCPConn); isTCP {
		if raw, err := tcp.SyscallConn(); err == nil {
			raw.Control(func(fd uintptr) { use(int(fd)) })
		}
	}
}

// roundTrips returns the shortest and the recent round trip of a TCP connection, or zeros. See tcp_info in linux/tcp.h.
func roundTrips(conn net.Conn) (shortest, recent time.Duration) {
	var info *unix.TCPInfo
	control(conn, func(fd int) { info, _ = unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO) }) // zeros after an error
	if info == nil {
		return 0, 0
	}

	micros := info.Rtt
	if info.Bytes_received > info.Bytes_acked && info.Rcv_rtt > 0 { // only a sender keeps Rtt up to date
		micros = info.Rcv_rtt
	}
	return time.Duration(info.Min_rtt) * time.Microsecond, time.Duration(micros) * time.Microsecond
}
