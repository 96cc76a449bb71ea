package session

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/secret"
)

// dialTarget is a reach.Target with its own dial function and a fixed token.
type dialTarget struct {
	reach.Target
	dial func() (net.Conn, error)
}

func (d dialTarget) Dial(context.Context) (net.Conn, error) { return d.dial() }

func (dialTarget) Token(context.Context, bool) (secret.Text, error) {
	return secret.FromString("agent"), nil
}

// lateConn delivers every write immediately, but a write that contains c.last returns only after c.resume is closed.
type lateConn struct {
	net.Conn
	last   string
	resume <-chan struct{}
}

func (c lateConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if bytes.Contains(p, []byte(c.last)) {
		<-c.resume
	}
	return n, err
}

// On a busy computer, the agent's response can begin before the proxy has returned from writing the request.
func TestAgentAPIProxyFinishesResponseThatOvertakesRequest(t *testing.T) {
	const request = "the request's body"
	response := strings.Repeat("output\n", 1<<20)
	begun := make(chan struct{})
	markBegun := sync.OnceFunc(func() { close(begun) })

	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got, _ := io.ReadAll(r.Body); string(got) == request {
			http.NewResponseController(w).Flush()
			<-begun
			io.WriteString(w, response)
		}
	}))
	defer agent.Close()
	defer markBegun()

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	target := dialTarget{dial: func() (net.Conn, error) {
		c, err := net.Dial("tcp", agent.Listener.Addr().String())
		return lateConn{Conn: c, last: request, resume: begun}, err
	}}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	var serving sync.WaitGroup
	serving.Go(func() { newAgentAPIProxy(target, secret.FromString("caller").Digest()).serve(ctx, l) })
	defer serving.Wait()
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+l.Addr().String(), strings.NewReader(request))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer caller")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	markBegun()
	if got, err := io.ReadAll(resp.Body); string(got) != response || err != nil {
		t.Errorf("got %d of %d bytes with status %d, error %v", len(got), len(response), resp.StatusCode, err)
	}
}
