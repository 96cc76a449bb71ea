package mux

import (
	"fmt"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// ReceiveFile receives one byte, and returns the file descriptor that is attached to it (see SCM_RIGHTS in unix(7)). It returns
// nil if there is none.
func ReceiveFile(conn *net.UnixConn) (*os.File, error) {
	b := make([]byte, 1)
	oob := make([]byte, unix.CmsgSpace(4*4))
	n, oobn, flags, _, err := conn.ReadMsgUnix(b, oob)
	if err != nil {
		return nil, err
	}

	var fds []int
	if messages, err := unix.ParseSocketControlMessage(oob[:oobn]); err == nil {
		for _, m := range messages {
			got, err := unix.ParseUnixRights(&m)
			if err != nil {
				continue
			}
			fds = append(fds, got...)
		}
	}

	for _, fd := range fds {
		unix.CloseOnExec(fd)
	}

	if n != 1 || len(fds) > 1 || flags&unix.MSG_CTRUNC != 0 {
		for _, fd := range fds {
			unix.Close(fd)
		}
		return nil, fmt.Errorf("%w: %d bytes with %d descriptors", ErrMalformed, n, len(fds))
	}

	if len(fds) == 0 {
		return nil, nil
	}

	return os.NewFile(uintptr(fds[0]), "handed"), nil
}
