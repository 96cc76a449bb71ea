package server

import (
	"testing"

	"fleet.example/fleet/core/mux"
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
