package wire

import (
	"net/netip"
	"strconv"
	"strings"
)

// maxHostName is the length limit of a DNS name (RFC 1035).
const maxHostName = 253

// SplitForwardTarget splits a forward's target of the form HOST:PORT. HOST is a name, an IPv4 address, or an IPv6 address in
// brackets, which the result omits. It returns false for any other target, such as a port or the path of a socket.
func SplitForwardTarget(target string) (host, port string, ok bool) {
	host, port, found := strings.CutLast(target, ":")
	if !found || len(host) > maxHostName {
		return "", "", false
	}

	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "", "", false
	}

	if inner, bracketed := strings.CutPrefix(host, "["); bracketed {
		inner, closed := strings.CutSuffix(inner, "]")
		address, err := netip.ParseAddr(inner)
		return inner, port, closed && err == nil && address.Is6() && isHostName("x"+address.Zone())
	}
	return host, port, isHostName(host)
}

// isHostName accepts the underscores of container names. It refuses a number, which is more likely a misplaced port.
func isHostName(s string) bool {
	const digits = "0123456789"
	return strings.Trim(s, digits) != "" && strings.Trim(s, digits+"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-_") == ""
}
