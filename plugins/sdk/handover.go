package sdk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"
)

// The first byte that a transport plugin sends to the host's handover socket.
const (
	HandoverDescriptor = 'F' // the connection follows as a file descriptor
	HandoverStream     = 'S' // the data of the connection follows
)

// handOverConn passes conn to the host that listens on `socket`. A TCP or UNIX connection is passed as a file
// descriptor. For other connections, the data is relayed until one end closes or `lifetime` ends. If the error is nil,
// the caller must not use conn anymore. `detached` reports whether the connection works without the plugin.
func handOverConn(ctx, lifetime context.Context, socket string, conn net.Conn) (detached bool, err error) {
	var d net.Dialer
	c, err := d.DialContext(ctx, "unix", socket)
	if err != nil {
		return false, fmt.Errorf("cannot connect to fleet's handover socket: %w", err)
	}

	u := c.(*net.UnixConn)
	switch conn.(type) {
	case *net.TCPConn, *net.UnixConn, Needed:
		defer u.Close()
		err := sendDescriptor(u, conn.(syscall.Conn))
		if err == nil {
			err = awaitDescriptorReceipt(ctx, u)
		}
		if err != nil {
			return false, fmt.Errorf("cannot pass the connection to fleet: %w", err)
		}
		_, needed := conn.(Needed)
		return !needed, conn.Close()
	}

	if _, err := u.Write([]byte{HandoverStream}); err != nil {
		u.Close()
		return false, fmt.Errorf("cannot pass the connection to fleet: %w", err)
	}

	go func() { // this goroutine runs until one connection closes
		stop := context.AfterFunc(lifetime, func() {
			u.Close()
			conn.Close()
		})
		defer stop()
		splice(u, conn)
	}()

	return false, nil
}

// receiptTimeout is how long the host can take to receive a file descriptor.
const receiptTimeout = 30 * time.Second

// awaitDescriptorReceipt waits until the host closes u, which every host does after it has received the file descriptor. The
// sender's descriptor must stay open until then: unp_gc in the kernel of macOS flushes a socket whose only reference
// is a message in flight.
func awaitDescriptorReceipt(ctx context.Context, u *net.UnixConn) error {
	if err := u.SetReadDeadline(time.Now().Add(receiptTimeout)); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { u.Close() })
	defer stop()
	_, err := io.Copy(io.Discard, u)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// sendDescriptor sends the HandoverDescriptor byte and the file descriptor in one message. It does not change
// the flags of the descriptor.
func sendDescriptor(u *net.UnixConn, conn syscall.Conn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var sent error
	if err := raw.Control(func(fd uintptr) {
		_, _, sent = u.WriteMsgUnix([]byte{HandoverDescriptor}, syscall.UnixRights(int(fd)), nil)
	}); err != nil {
		return err
	}
	return sent
}

// closeWriter is a connection that can stop sending and still receive data.
type closeWriter interface{ CloseWrite() error }

// splice copies in both directions. If one side stops sending, the other side can still send the rest of its
// data. An error closes both connections.
func splice(a, b net.Conn) {
	done := make(chan error, 2)
	pass := func(dst, src net.Conn) {
		_, err := io.Copy(dst, src)
		if w, ok := dst.(closeWriter); ok && err == nil {
			err = w.CloseWrite()
		} else if err == nil {
			err = errors.New("the connection does not support half-close")
		}
		done <- err
	}

	go pass(a, b)
	go pass(b, a)
	if err := <-done; err != nil {
		a.Close()
		b.Close()
	}

	<-done
	a.Close()
	b.Close()
}
