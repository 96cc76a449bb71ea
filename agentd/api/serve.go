package api

import (
	"context"
	"net/http"
	"time"
)

// HTTP is an http.Server that can end its streaming responses.
type HTTP struct {
	*http.Server
	endStreams func()
}

const (
	// shutdownGrace is how long agentd waits for requests in progress when it exits. One of them may be the request
	// that stops agentd.
	shutdownGrace = time.Second
	// handOverGrace is how long agentd waits for requests in progress when it restarts in place. It can be
	// longer than shutdownGrace, because new clients are queued in the meantime instead of being refused.
	handOverGrace = 5 * time.Second
)

// Serve handles connections from l until the context ends. Then it waits briefly for requests in progress. If
// handOver() returns true at that point, the socket stays open for the restarted agentd, and so do all
// connections on which no request has arrived yet. See Listener.HandoverFiles.
func Serve(ctx context.Context, srv *HTTP, l *Listener, handOver func() bool) {
	down, served := make(chan struct{}), make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(down)
		grace := shutdownGrace
		if handOver() {
			grace = handOverGrace
			l.handOverSocket()
			<-served
			l.handOverUnreadConns()
			srv.endStreams()
			// Shutdown drops requests that have not been read completely, so wait for those requests first.
			srv.SetKeepAlivesEnabled(false)
			l.waitForActiveRequests(grace)
		}

		sctx, cancel := context.WithTimeout(context.Background(), grace)
		defer cancel()

		if srv.Shutdown(sctx) != nil {
			srv.Close()
		}
	})

	srv.Serve(l)
	close(served)
	if stop() {
		srv.Close() // the listener failed
		return
	}
	<-down
}
