//go:build !portable

package files

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// ResolveSocketForDial returns a path for connecting to the UNIX socket p. The path is valid until release() is called. In a
// confined tree, ResolveSocketForDial opens the socket file and returns its /proc/self/fd path. Connecting to p directly
// would be unsafe, because a symlink could replace the socket in the meantime.
func (f *Files) ResolveSocketForDial(p string) (at string, release func(), err error) {
	if at, err = f.absolutePath(p); err != nil {
		return "", nil, err
	}
	if !f.IsConfined() {
		return at, func() {}, nil
	}

	found, err := f.Tree.OpenFile(at, unix.O_PATH, 0)
	if err != nil {
		return "", nil, toRefusal(err, at)
	}

	if st, err := found.Stat(); err != nil || st.Mode().Type() != os.ModeSocket {
		found.Close()
		return "", nil, wire.NewRefusal(wire.CodeNotAFile, "%s is not a socket", at)
	}

	return "/proc/self/fd/" + strconv.Itoa(int(found.Fd())), func() { found.Close() }, nil
}
