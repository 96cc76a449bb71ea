package agentclient

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// RemoteListener is a port or socket on a machine. Connections to it are forwarded to this client.
type RemoteListener struct {
	// Address is the listening address, as reported by the machine.
	Address string

	client             *Client
	urlPath            string
	bothLoopbacks      bool
	initialControlConn net.Conn
}

// Listen opens a listener on the machine, at a loopback address with a port or at the path of a UNIX
// socket. The caller must call Serve, which closes the listener when it returns.
func (c *Client) Listen(ctx context.Context, address string) (*RemoteListener, error) {
	return c.listen(ctx, address, false)
}

// ListenOnLocalhost is like Listen, for a port on both 127.0.0.1 and ::1. As with sshd, either is enough. After a lost
// connection, Serve needs the one in Address again, because the machine's programs rely on it.
func (c *Client) ListenOnLocalhost(ctx context.Context, port uint16) (*RemoteListener, error) {
	l, err := c.listen(ctx, fmt.Sprintf("127.0.0.1:%d", port), true)
	if fault.CodeOf(err) == wire.CodeConflict {
		if six, err := c.listen(ctx, fmt.Sprintf("[::1]:%d", port), true); err == nil {
			return six, nil
		}
	}
	return l, err
}

func (c *Client) listen(ctx context.Context, address string, bothLoopbacks bool) (l *RemoteListener, err error) {
	l = &RemoteListener{client: c, urlPath: wire.PathReverse + "/" + rand.Text(), bothLoopbacks: bothLoopbacks}
	if l.initialControlConn, l.Address, err = l.dialControlConn(ctx, address); err != nil {
		return nil, err
	}
	return l, nil
}

func (l *RemoteListener) dialControlConn(ctx context.Context, address string) (_ net.Conn, chosen string, _ error) {
	query := url.Values{"listen": {address}}
	if l.bothLoopbacks {
		query.Set("both", "1")
	}

	conn, header, err := l.client.dialUpgrade(ctx, l.urlPath+"?"+query.Encode(), wire.UpgradeReverse)
	chosen, _ = url.PathUnescape(header.Get(wire.HeaderListen))
	return conn, chosen, err
}

// Serve runs until the context ends. It calls arrived() whenever a new connection is ready for Accept. After
// a lost connection, Serve listens again at the same address, and tells the user through notice().
func (l *RemoteListener) Serve(ctx context.Context, notice func(text string), arrived func()) error {
	p := reconnectLoop{reconnectTimeout: ReconnectForever, onNotice: notice}
	return p.run(ctx, func() (_ bool, err error) {
		conn := l.initialControlConn
		if l.initialControlConn = nil; conn == nil {
			conn, _, err = l.dialControlConn(ctx, l.Address)
		}
		if err != nil {
			if fault.Of(err).ExitStatus == fault.HostKey {
				return false, &nonRetryableError{err}
			}
			return false, finalIfRefused(err)
		}

		p.markConnected()
		return false, watchIncomingConns(ctx, conn, arrived)
	})
}

// watchIncomingConns calls arrived() for each incoming connection that the agent announces on conn (see
// wire.UpgradeReverse). It returns when conn fails or ctx is done.
func watchIncomingConns(ctx context.Context, conn net.Conn, arrived func()) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	wg.Go(func() {
		<-ctx.Done()
		conn.Close()
	})

	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(wire.ReverseHeartbeat):
				conn.Write([]byte{0}) // a write error also makes the next read fail
			}
		}
	})

	for one := make([]byte, 1); ; arrived() {
		if _, err := io.ReadFull(conn, one); err != nil {
			return err
		}
	}
}

// Accept returns one connection that is already waiting at the listener. Canceling ctx does not close the
// returned connection.
func (l *RemoteListener) Accept(ctx context.Context) (net.Conn, error) {
	conn, _, err := l.client.dialUpgrade(ctx, l.urlPath+wire.PathAccept, wire.UpgradeForward)
	return conn, err
}

// dialUpgrade sends an HTTP Upgrade request, and returns the upgraded connection and the response header.
func (c *Client) dialUpgrade(ctx context.Context, path, protocol string) (net.Conn, http.Header, error) {
	resp, err := c.upgrade(ctx, http.MethodGet, path, nil, upgradeRequest{protocol: protocol})
	if err != nil {
		return nil, nil, err
	}
	conn, ok := resp.Body.(net.Conn)
	if !ok {
		resp.Body.Close()
		return nil, nil, errors.New("the agent did not upgrade the connection")
	}
	return conn, resp.Header, nil
}
