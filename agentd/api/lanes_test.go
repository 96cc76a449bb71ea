package api

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// rawClient sends each request on a new connection, which it leaves open.
type rawClient struct {
	t      *testing.T
	socket string
}

func (a *scopeTest) serveWithListener() rawClient {
	dir, err := os.MkdirTemp("", "fa")
	if err != nil {
		a.t.Fatal(err)
	}
	l, err := Listen(dir+"/s", nil)
	if err != nil {
		a.t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { Serve(ctx, a.s.AgentSocketServer(), l, func() bool { return false }) })
	a.t.Cleanup(func() {
		cancel()
		wg.Wait()
		os.RemoveAll(dir)
	})
	return rawClient{a.t, dir + "/s"}
}

func (c rawClient) get(token secret.Text, path, header string) (conn net.Conn, rest io.Reader, status int) {
	conn, err := net.Dial("unix", c.socket)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { conn.Close() })

	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: agent\r\nAuthorization: Bearer %s\r\n%s\r\n", path, token.Reveal(), header)
	r := bufio.NewReader(conn)
	resp, err := http.ReadResponse(r, nil)
	if err != nil {
		c.t.Fatal(err)
	}
	return conn, r, resp.StatusCode
}

func TestAgentLimitsLanesOfAllStreams(t *testing.T) {
	const lanesEach = 8
	a := newScopeTest(t)
	client := a.serveWithListener()

	for range maxAgentLanes / lanesEach {
		id := rand.Text()
		client.get(a.all, wire.PathIdentity, wire.HeaderLanes+": "+id+"\r\n")

		var answers []io.Reader
		for i := range lanesEach {
			_, rest, _ := client.get(a.all, fmt.Sprintf("%s/%s-0-%d-%d", wire.PathLanes, id, i, lanesEach), "")
			answers = append(answers, io.LimitReader(rest, 1))
		}
		if got, _ := io.ReadAll(io.MultiReader(answers...)); string(got) != "++++++++" {
			t.Fatalf("got the answers %q, want all lanes to join", got)
		}
	}

	if _, _, status := client.get(a.all, wire.PathLanes+"/any", ""); status != http.StatusTooManyRequests {
		t.Errorf("beyond the limit: got status %d", status)
	}
}

func TestLaneNeedsItsStreamsSecret(t *testing.T) { // R33
	a := newScopeTest(t)
	client := a.serveWithListener()
	client.get(a.all, wire.PathIdentity, wire.HeaderLanes+": "+rand.Text()+"\r\n")
	guess := wire.PathLanes + "/" + rand.Text() + "-0-0-1"

	_, rest, _ := client.get(a.mine, guess, "")
	if got, _ := io.ReadAll(rest); string(got) != "-" {
		t.Errorf("got the answer %q, want a refusal", got)
	}
	if _, _, status := client.get(a.mine, guess+"?session="+a.sessionOf["other"], ""); status != http.StatusNotFound {
		t.Errorf("a session of another workspace: got status %d", status)
	}
}
