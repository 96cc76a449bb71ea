package socket

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
)

// ListenPrivate listens on a UNIX socket with mode 0600. The caller must make sure that no other
// account can enter the directory of the socket, because the socket gets this mode only after it is
// created. ListenPrivate replaces a socket that exists at the path. The caller must therefore also make
// sure that no other process still listens there. If another kind of file exists there, ListenPrivate
// leaves it unchanged and returns an error. Closing the listener removes the socket.
func ListenPrivate(path string) (*net.UnixListener, error) {
	if st, err := os.Lstat(path); err == nil && st.Mode()&fs.ModeSocket == 0 {
		return nil, fmt.Errorf("cannot listen on %s: the file exists and is not a socket", path)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot listen: %w", err)
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("cannot listen: %w", err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		l.Close()
		return nil, fmt.Errorf("cannot listen: %w", err)
	}
	return l, nil
}
