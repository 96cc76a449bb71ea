// Package socket provides helpers to listen on and dial private UNIX sockets, find out which account is
// at the other end, and join two connections. It does not know what the connections carry.
//
// A private socket connects two processes of one account. The server accepts no other account
// (PeerIsSelfOrRoot), and the client sends nothing to a server that runs as another account (CheckServerUID).
// The client has to check because another account could have created the socket's directory first, as in /tmp.
package socket

import (
	"net"
	"os"
)

// PeerIsSelfOrRoot reports whether the process at the other end runs as this account or as root. Servers use this check
// as a second defense, after the socket's file permissions. If the kernel does not report the account, the
// result is false.
func PeerIsSelfOrRoot(c *net.UnixConn) bool {
	uid, err := peerUID(c)
	return err == nil && (uid == os.Getuid() || uid == 0)
}
