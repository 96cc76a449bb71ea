package server

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"

	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
)

func TestFullServerStillReportsAndStops(t *testing.T) {
	for _, c := range []struct {
		op       string
		clients  int
		responds bool
	}{
		{mux.OpState, maxClients - 1, true},
		{mux.OpState, maxClients, false},
		{mux.OpStream, maxClients, false},
		{mux.OpStatus, maxClients, true},
		{mux.OpForget, maxClients, true},
		{mux.OpStop, maxClients, true},
	} {
		conn, client := connectedTo(t, "own")
		if err := mux.WriteMessage(client, mux.Hello{Op: c.op}); err != nil {
			t.Fatal(err)
		}

		queue := make(queuedConns, 1)
		queue <- conn
		response := make(chan error, 1)
		go func() {
			defer close(queue)
			response <- mux.ReadMessage(client, new(mux.Answer))
		}()

		s := New(Config{})
		s.addClients(c.clients)
		s.Serve(t.Context(), queue)
		if err := <-response; (err == nil) != c.responds {
			t.Errorf("%s beside %d clients: got error %v, want a response: %t", c.op, c.clients, err, c.responds)
		}
	}
}

func TestSharedServerTakesOnlyWorkThatItsFilesAllow(t *testing.T) {
	for _, files := range []int{32, 40, 256, 1024, 4096, 1 << 16} {
		l := limitsFor(files, true)
		needed := ownFiles + l.conns + l.spareClients + l.clients*filesPerClient
		if needed > files || l.clients < 2 || l.spareClients < 1 {
			t.Errorf("%d files: got %+v, which needs %d", files, l, needed)
		}
	}

	if l := limitsFor(40, false); l.clients != maxClients || l.conns != minPrivateConns {
		t.Errorf("a private mux, whose command has no alternative, got %+v", l)
	}
}

func TestExhaustedServerTurnsAwayOnlyIfShared(t *testing.T) {
	for _, isShared := range []bool{true, false} {
		s := New(Config{IsShared: isShared, Dial: func(context.Context, *sshconfig.Chain, func(string, ...any), io.Writer) (*ssh.Conn, error) {
			return nil, fmt.Errorf("cannot reach box: %w", syscall.EMFILE)
		}})
		s.conns["box"] = &sharedConn{server: s, routeKey: "box", sshRoute: &sshconfig.Chain{Target: new(sshconfig.Config)}}

		near, far := net.Pipe()
		defer near.Close()
		s.wg.Go(func() { s.serveClient(t.Context(), far) })

		var a mux.Answer
		if err := cmp.Or(mux.WriteMessage(near, mux.Hello{Op: mux.OpToken, RouteKey: "box"}), mux.ReadMessage(near, &a)); err != nil {
			t.Fatal(err)
		}
		if a.IsFull != isShared || a.Error == nil {
			t.Errorf("shared %t: got %+v", isShared, a)
		}
		s.wg.Wait()
	}
}
