package server

import (
	"context"

	"fleet.example/fleet/core/fault"
)

// awaitSignOfLife serves mux.OpPing. Any data counts, because the reply to a keepalive can wait behind a copy on a slow link.
// The keepalive's own timeout ends the wait for a silent host.
func (req *requester) awaitSignOfLife(ctx context.Context) error {
	w, err := req.server.acquireConn(req.hello)
	if err != nil {
		return err
	}
	defer w.release()

	// ensureConnected would start a second login whenever a full link delays the reply, and servers ban clients for that.
	w.mu.Lock()
	conn := w.liveConn()
	w.mu.Unlock()
	if conn == nil {
		_, err := req.server.ensureConnected(ctx, w, req)
		return err
	}

	arrival := conn.NotifyOnNextData()
	req.server.wg.Go(conn.Ping)

	select {
	case <-arrival:
		return nil
	case <-conn.Done():
		return fault.New(fault.Unreachable, "unreachable", "lost the connection to %s", req.hello.Host)
	case <-ctx.Done():
		return ctx.Err()
	}
}
