package reverse

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

func TestConnectionGoesOnlyToItsOwnForward(t *testing.T) {
	var set Set
	l, leave, err := set.Open("own", Endpoint{Address: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer leave()
	client, agent := net.Pipe()
	client.SetDeadline(time.Now().Add(time.Minute))
	var serving sync.WaitGroup
	serving.Go(func() { l.Serve(t.Context(), agent) })
	t.Cleanup(serving.Wait)

	caller, err := net.Dial("tcp", l.Address())
	if err != nil {
		t.Fatal(err)
	}
	io.WriteString(caller, "request")
	caller.Close()
	if _, err := client.Read(make([]byte, 1)); err != nil {
		t.Fatalf("the client was not notified: %v", err)
	}
	if _, err := set.TakeConn(t.Context(), "other"); err == nil {
		t.Fatal("another forward took the connection")
	}
	taken, err := set.TakeConn(t.Context(), "own")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	if got, err := io.ReadAll(taken); err != nil || string(got) != "request" {
		t.Errorf("got %q, %v; want the request", got, err)
	}
}
