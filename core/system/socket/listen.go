package socket

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
)

// ListenPrivate listens on a UNIX socket with mode 0600. The socket's directory must be private, because the
// mode is set only after the socket is created. An existing socket is replaced, so the caller must ensure that
// it is no longer in use. Any other kind of file at the path is an error. Closing the listener removes the
// socket.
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
