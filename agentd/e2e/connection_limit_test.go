//go:build integration

package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// openIdleConns opens connections. Half of them send nothing, and the others only the
// beginning of a request.
func openIdleConns(t *testing.T, network, addr string, n int) []net.Conn {
	t.Helper()
	out := make([]net.Conn, n)
	for i := range out {
		c, err := net.Dial(network, addr)
		if err != nil {
			t.Fatalf("connection %d: %v", i, err)
		}
		t.Cleanup(func() { c.Close() })
		if i%2 == 1 {
			io.WriteString(c, "GET /v1/status HTTP/1.1\r\nHost: ")
		}
		out[i] = c
	}

	return out
}

func TestTooManyConnectionsAreRefusedWithError(t *testing.T) { // R31
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "a check", isCheckIn)
	socket, tok := m.run+"/agent.sock", strings.TrimSpace(m.must("", "token"))
	const most = 1024
	held := openIdleConns(t, "unix", socket, most)

	status := func(token string) int {
		t.Helper()
		resp, err := getStatus("unix", socket, token, nil)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode
	}

	if got := status("fa_nobody"); got != http.StatusUnauthorized {
		t.Errorf("without a token, status %d", got)
	}

	for range 100 { // more requests than the listener's 64 extra slots, to show that each request releases its slot
		if got := status(tok); got != http.StatusServiceUnavailable {
			t.Fatalf("the 1025th connection: status %d", got)
		}
	}

	if _, words, exit := m.fleet("", "exec", "box", "--", "true"); exit != 255 || !strings.Contains(words, "too many connections to the agent (limit 1024)") {
		t.Errorf("exit %d: %s", exit, words)
	}

	// Connections from before the limit was reached are still served, and closing one makes room
	// for another.
	fmt.Fprintf(held[0], "GET /v1/status HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer %s\r\n\r\n", tok)
	held[0].SetDeadline(time.Now().Add(time.Minute))
	if resp, err := http.ReadResponse(bufio.NewReader(held[0]), nil); err != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("one of the first 1024 connections: %v %v", resp, err)
	}

	held[1].Close()
	m.waitFor("a free slot", func() bool { return status(tok) == http.StatusOK })
}

// Clients without a token cannot block others by opening many connections and sending
// nothing, or one byte at a time.
func TestSlowClientsWithoutTokenDoNotBlockLoopbackPort(t *testing.T) { // R24
	t.Parallel()
	m, p, _ := installed(t)
	os.WriteFile(m.data+"/listen", []byte("127.0.0.1:0\n"), 0o600)
	m.start()
	p.Await(t, "a check", isCheckIn)
	var port string
	m.waitForStatus("the loopback port", func(s wire.AgentStatus) bool { port = s.ListenAddr; return port != "" })
	checkBesideSlowClients(t, port, strings.TrimSpace(m.must("", "token")), 1100)

	tok := strings.Repeat("0123456789abcdef", 4)
	s, err := m.client().CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"sleep", "1000"}})
	if err != nil {
		t.Fatal(err)
	}

	r, w := io.Pipe()
	ended := make(chan struct{})
	go func() { // this goroutine ends when the session ends
		defer close(ended)
		m.fleetTo(w, cliTarget{m}, tok+"\n", "forward", "--json", "--session", s.ID, "box", "0:agent")
		w.Close()
	}()

	var doc wire.PortForward
	if err := json.NewDecoder(r).Decode(&doc); err != nil {
		t.Fatal(err)
	}

	go io.Copy(io.Discard, r) // this goroutine ends when the command exits
	checkBesideSlowClients(t, doc.ListenAddr, tok, 600)
	if _, err := m.client().Signal(ctx(t), s.ID, "KILL"); err != nil {
		t.Fatal(err)
	}

	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Fatal("the forward is still running after its session has ended")
	}
}

func checkBesideSlowClients(t *testing.T, port, tok string, n int) {
	t.Helper()
	all := openIdleConns(t, "tcp", port, n)
	for range 20 {
		if resp, err := getStatus("tcp", port, tok, nil); err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("with %d idle connections: %v %v", n, resp, err)
		}
	}

	// The agent soon closes a connection whose request stays incomplete.
	last := all[len(all)-1]
	last.SetDeadline(time.Now().Add(waitTimeout))
	done := make(chan struct{})
	defer close(done)

	go func() { // this goroutine ends when the connection is closed or the test ends
		for {
			select {
			case <-done:
				return
			case <-time.After(100 * time.Millisecond):
				if _, err := io.WriteString(last, "x"); err != nil {
					return
				}
			}
		}
	}()

	if b, err := io.ReadAll(last); len(b) == 0 && err != nil && os.IsTimeout(err) {
		t.Error("a request that arrives byte by byte is not ended")
	}
}
