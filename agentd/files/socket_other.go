//go:build !linux || portable

package files

import (
	"fleet.example/fleet/core/protocol/wire"
)

// ResolveSocketForDial returns a path for connecting to the UNIX socket p. The path is valid until release() is called. In a
// confined tree, ResolveSocketForDial returns an error, because a symlink could replace the socket before the caller
// connects. Linux avoids this race by connecting through a file descriptor, but this system cannot.
func (f *Files) ResolveSocketForDial(p string) (at string, release func(), err error) {
	if at, err = f.absolutePath(p); err != nil {
		return "", nil, err
	}
	if f.IsConfined() {
		return "", nil, wire.NewRefusal(wire.CodeForbidden, "on this system, a workspace token cannot be used to forward to sockets")
	}
	return at, func() {}, nil
}
