package plugin

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"fleet.example/fleet/core/system/socket"
	"fleet.example/fleet/plugins/sdk"
)

// Dial connects to the target's SSH server and returns the connection. Nothing has been read from the
// connection. If `detached` is true, the connection works without the plugin, as direct TCP connections do.
// Otherwise the plugin must run until the connection is closed.
func (t *Transport) Dial(ctx context.Context, target sdk.Target) (conn net.Conn, detached bool, err error) {
	path := filepath.Join(t.socketDir, "h"+rand.Text()[:8])
	l, err := socket.ListenPrivate(path)
	if err != nil {
		return nil, false, fmt.Errorf("cannot receive the transport's connection: %w", err)
	}
	defer l.Close() // Close removes the socket too

	type acceptResult struct {
		conn net.Conn
		err  error
	}

	got := make(chan acceptResult, 1)
	go func() { // this goroutine ends when l closes or its deadline has passed
		conn, err := acceptTargetConn(l)
		got <- acceptResult{conn, err}
	}()

	_, detached, err = sdk.RemoteDial(ctx, sdk.ForConnection(t, t.sharedConnID), target, path)
	if err == nil {
		// A short deadline is enough, because the plugin passes the connection before it replies to RemoteDial.
		_ = l.SetDeadline(time.Now().Add(time.Second))
	} else {
		l.Close()
	}

	r := <-got
	switch {
	case err != nil:
		if r.conn != nil {
			r.conn.Close()
		}
		return nil, false, err
	case r.err != nil:
		return nil, false, t.catalog.pluginError(CodeGarbled, t.candidate.Path, t.candidate.LockEntry.Description.Version,
			"did not pass the connection to fleet: %s", r.err).
			WithHint("upgrade the plugin, or report the problem to its vendor")
	}

	return r.conn, detached, nil
}

// SocketDir returns a private directory whose path is short enough for sockets. The directory is removed by
// Close.
func (t *Transport) SocketDir() string { return t.socketDir }

// acceptTargetConn waits until the plugin connects to l, and returns the connection to the target. The plugin either
// passes that connection as a file descriptor or relays its data.
func acceptTargetConn(l *net.UnixListener) (net.Conn, error) {
	u, err := l.AcceptUnix()
	if err != nil {
		return nil, err
	}

	_ = u.SetReadDeadline(time.Now().Add(10 * time.Second))
	b, oob := make([]byte, 1), make([]byte, syscall.CmsgSpace(4*4))
	n, oobn, _, _, err := u.ReadMsgUnix(b, oob)
	if err != nil {
		u.Close()
		return nil, err
	}

	fds, err := parsePassedFDs(oob[:oobn])
	hasMarker := err == nil && n == 1
	if hasMarker && b[0] == sdk.HandoverStream && len(fds) == 0 {
		return u, u.SetReadDeadline(time.Time{})
	}

	u.Close()
	if hasMarker && b[0] == sdk.HandoverDescriptor && len(fds) == 1 {
		f := os.NewFile(uintptr(fds[0]), "transport")
		defer f.Close()
		return net.FileConn(f) // FileConn fails if the file descriptor is not a socket
	}

	for _, fd := range fds {
		_ = syscall.Close(fd)
	}

	return nil, errors.Join(err, errors.New("the plugin sent neither a file descriptor nor a stream"))
}

func parsePassedFDs(oob []byte) (fds []int, err error) {
	if len(oob) == 0 {
		return nil, nil
	}

	msgs, err := syscall.ParseSocketControlMessage(oob)
	for _, m := range msgs {
		got, rightsErr := syscall.ParseUnixRights(&m)
		err = errors.Join(err, rightsErr)
		for _, fd := range got {
			syscall.CloseOnExec(fd)
		}
		fds = append(fds, got...)
	}

	return fds, err
}
