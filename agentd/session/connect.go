package session

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"syscall"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/system/socket"
)

// dialHost connects to a session host and sends the Hello frame. If the session host's socket was deleted, dialHost
// asks the host to create the socket again. If the session host is about to exit, dialHost waits until it has
// exited, so that the caller finds it either reachable or gone.
func (m *Manager) dialHost(ctx context.Context, r *record) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, hostRequestTimeout)
	defer cancel()

	dir := m.dirOf(r.ID)
	asked := false
	delays := backoff.Delays{First: time.Millisecond, Limit: 20 * time.Millisecond}
	for {
		nc, err := dialAndGreet(ctx, r)
		absent := errors.Is(err, fs.ErrNotExist)
		notListening := absent || errors.Is(err, syscall.ECONNREFUSED) || isHangUp(err)
		if err == nil || !notListening || shim.HostStateOf(dir) != shim.StateAlive {
			return nc, err
		}

		if absent && !asked {
			asked = true
			if pid, err := shim.ReadHostPID(dir); err == nil && pid > 1 && shim.HostStateOf(dir) == shim.StateAlive {
				syscall.Kill(pid, syscall.SIGHUP) // ask the session host to recreate its socket; the PID is valid while the lock is held
			}
		}

		if delays.Wait(ctx) != nil {
			return nil, err
		}
	}
}

func dialAndGreet(ctx context.Context, r *record) (net.Conn, error) {
	nc, err := socket.DialPrivate(ctx, r.HostSocket)
	if err != nil {
		return nil, err
	}
	nc.SetWriteDeadline(time.Now().Add(hostRequestTimeout))
	if _, err := nc.Write(frame.Append(nil, frame.Hello, []byte(r.HostToken))); err != nil {
		nc.Close()
		return nil, err
	}
	nc.SetWriteDeadline(time.Time{})
	return nc, nil
}

// isHangUp reports whether the session host closed the connection without an answer.
func isHangUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// callHost sends one request to a session host and returns its answer. If the session host closes the connection
// without an answer, it is about to exit. In that case, callHost() retries once, which makes dialHost() wait until the
// session host is gone.
func (m *Manager) callHost(ctx context.Context, r *record, t frame.Type, payload []byte) (frame.Type, []byte, error) {
	got, p, err := m.callHostOnce(ctx, r, t, payload)
	if isHangUp(err) {
		return m.callHostOnce(ctx, r, t, payload)
	}
	return got, p, err
}

func (m *Manager) callHostOnce(ctx context.Context, r *record, t frame.Type, payload []byte) (frame.Type, []byte, error) {
	nc, err := m.dialHost(ctx, r)
	if err != nil {
		return 0, nil, err
	}
	defer nc.Close()
	nc.SetDeadline(time.Now().Add(hostRequestTimeout))
	if _, err := nc.Write(frame.Append(nil, t, payload)); err != nil {
		return 0, nil, err
	}
	return frame.NewReader(nc).Next()
}

func (m *Manager) queryInfo(ctx context.Context, r *record) (*frame.InfoAnswer, error) {
	t, p, err := m.callHost(ctx, r, frame.Query, nil)
	if err != nil {
		return nil, err
	}
	var info frame.InfoAnswer
	if t != frame.Info {
		return nil, frame.ErrMalformed
	}
	return &info, frame.ParseJSON(p, &info)
}

// awaitStartAndLoad waits until a session has started, and returns its record.
func (m *Manager) awaitStartAndLoad(ctx context.Context, id string) (*record, error) {
	if err := m.waitStarted(ctx, id); err != nil {
		return nil, err
	}
	return m.load(id)
}

// sendSignal asks a session host to send the named signal.
func (m *Manager) sendSignal(ctx context.Context, r *record, name string) error {
	t, p, err := m.callHost(ctx, r, frame.Signal, []byte(name))
	if err != nil {
		switch shim.HostStateOf(m.dirOf(r.ID)) {
		case shim.StateGone:
			return ErrEnded
		case shim.StateUnknown:
			return ErrHostStateUnknown
		}
		return fmt.Errorf("cannot reach session host: %w", err)
	}

	if t == frame.Done {
		return nil
	}

	var e frame.ErrorDetail
	if err := frame.ParseJSON(p, &e); err != nil {
		return err
	}
	if e.Code == wire.CodeConflict {
		return ErrEnded
	}

	return fmt.Errorf("%w: %s", ErrBadSignal, e.Message)
}

// HostConn is a connection to a session host on which no request has been sent yet.
type HostConn struct {
	net.Conn
	acceptsHandover bool // the session host supports frame.Take
}

// HandOver passes a client's connection to the session host, along with the bytes already read from that
// connection. The session host confirms the handover before it serves the client. After an error, the caller
// can therefore try again without creating a second client. After success, the caller only has to close its
// copy of the connection.
//
// HandOver returns false without an error if the session host runs an older version without handover support,
// or if the connection cannot be passed on. The caller must then relay the client's bytes.
func (c *HostConn) HandOver(client net.Conn, read []byte) (bool, error) {
	to, unix := c.Conn.(*net.UnixConn)
	from, socket := client.(syscall.Conn)
	canPassSocket := c.acceptsHandover && unix && socket
	if !canPassSocket || len(read) > frame.MaxPayload {
		return false, nil
	}

	raw, err := from.SyscallConn()
	if err != nil {
		return false, err
	}

	message := frame.Append(nil, frame.Take, read)
	var n int
	var sent error
	err = raw.Control(func(fd uintptr) { n, _, sent = to.WriteMsgUnix(message, syscall.UnixRights(int(fd)), nil) })
	// Write only the missing part of the message. If the whole message was sent, the session host may have
	// closed the connection already, and another write would fail.
	if err = errors.Join(err, sent); err == nil && n < len(message) {
		_, err = to.Write(message[n:])
	}
	if err != nil {
		return false, err
	}

	t, _, err := frame.NewReader(to).Next()
	if err == nil && t != frame.Done {
		err = frame.ErrMalformed
	}

	return err == nil, err
}

// ConnectToHost connects to a session host. It returns nil if the session host is gone; the caller then
// uses Replay. Otherwise, the caller closes the connection. The error can wrap ErrNotFound or
// ErrHostStateUnknown.
func (m *Manager) ConnectToHost(ctx context.Context, id string) (*HostConn, error) {
	r, err := m.awaitStartAndLoad(ctx, id)
	if err != nil {
		return nil, err
	}

	nc, err := m.dialHost(ctx, r)
	if err == nil {
		return &HostConn{nc, r.AcceptsHandover}, nil
	}
	if shim.IsUnfinished(m.dirOf(id)) { // its next session host is about to start
		return nil, ErrHostStateUnknown
	}

	switch shim.HostStateOf(m.dirOf(id)) {
	case shim.StateGone:
		return nil, nil
	case shim.StateUnknown:
		return nil, ErrHostStateUnknown
	}

	return nil, fmt.Errorf("cannot reach session host: %w", err)
}

// Replay sends a client the stored output of a session after its session host has exited.
func (m *Manager) Replay(nc net.Conn, r *frame.Reader, id string) error {
	return shim.Replay(nc, r, id, m.dirOf(id))
}
