//go:build !linux

package depot

import (
	"net"
	"time"
)

func limitUnsentBytes(net.Conn) {}

func roundTrips(net.Conn) (shortest, recent time.Duration) { return 0, 0 }
