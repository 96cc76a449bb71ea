package ssh

import "net"

// withQuickAck returns the connection unchanged, because macOS has no TCP_QUICKACK.
func withQuickAck(c net.Conn) net.Conn { return c }
