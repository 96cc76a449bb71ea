package socket

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// ErrForeignOwner means that a supposedly private socket is, or could be, controlled by another account.
var ErrForeignOwner = errors.New("another account could read the data sent to the socket")

// CheckServerUID returns an error unless the process that listens at the other end runs as one of the
// given user IDs. Clients call it before they send anything.
func CheckServerUID(c *net.UnixConn, uids ...int) error {
	uid, err := peerUID(c)
	if err != nil {
		return err
	}
	if !slices.Contains(uids, uid) {
		return fmt.Errorf("a process with uid %d is listening on socket %s (expected uid %d): %w", uid, c.RemoteAddr(), uids[0], ErrForeignOwner)
	}
	return nil
}

// DialPrivate connects to one of this account's sockets, which must be in a private directory. If this process runs
// as root, it can also connect to the sockets of other accounts. DialPrivate checks the directory and the server, so
// the caller can send secrets at once.
func DialPrivate(ctx context.Context, path string) (*net.UnixConn, error) {
	owner, err := privateDirOwner(filepath.Dir(path))
	if err != nil {
		return nil, err
	}

	var d net.Dialer
	conn, err := d.DialContext(ctx, "unix", path)
	if err != nil {
		return nil, err
	}

	c := conn.(*net.UnixConn)
	if err := CheckServerUID(c, owner); err != nil {
		c.Close()
		return nil, err
	}

	return c, nil
}

// privateDirOwner returns the user ID of the directory's owner. It fails if other accounts can access the
// directory.
func privateDirOwner(dir string) (owner int, err error) {
	st, err := os.Lstat(dir)
	if err != nil {
		return -1, err
	}

	sys, ok := st.Sys().(*syscall.Stat_t)
	me := os.Getuid()
	switch {
	case st.Mode()&fs.ModeSymlink != 0:
		return -1, fmt.Errorf("%s is a symbolic link: %w", dir, ErrForeignOwner)
	case !ok || (int(sys.Uid) != me && me != 0):
		return -1, fmt.Errorf("%s does not belong to uid %d: %w", dir, me, ErrForeignOwner)
	case st.Mode().Perm()&0o077 != 0:
		return -1, fmt.Errorf("%s has mode %04o: %w", dir, st.Mode().Perm(), ErrForeignOwner)
	}

	return int(sys.Uid), nil
}
