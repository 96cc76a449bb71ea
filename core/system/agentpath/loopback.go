package agentpath

import (
	"fmt"
	"net/netip"
)

// ParseLoopback parses a loopback IP address and port. It rejects host names, because DNS could resolve them to any
// address. It also rejects unusual address notations, which other software might interpret differently.
func ParseLoopback(addr string) (netip.AddrPort, error) {
	a, err := netip.ParseAddrPort(addr)
	switch {
	case err != nil:
		return a, fmt.Errorf("%q is not a loopback address with a port, such as 127.0.0.1:7750", addr)
	case a.Addr().Is4In6() || a.Addr().Zone() != "" || !a.Addr().IsLoopback():
		return a, fmt.Errorf("cannot listen on %s: only loopback addresses are allowed", a.Addr())
	}
	return a, nil
}
