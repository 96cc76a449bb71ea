package ssh

import "net"

// quickAck returns the connection unchanged, because macOS has no TCP_QUICKACK.
func quickAck(c net.Conn) net.Conn { return c }
