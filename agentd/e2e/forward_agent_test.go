//go:build integration

package e2e

import (
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestForwardToAgentNeedsCallersToken(t *testing.T) { // R24, R31
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "a check", isCheckIn)
	echo := serveReversed(t, "tcp4", "127.0.0.1:0").Addr().(*net.TCPAddr).Port

	for name, stdin := range map[string]string{"no token": "", "an empty token": "\n", "a short token": strings.Repeat("x", 31) + "\n",
		"a token with spaces": strings.Repeat("x ", 32) + "\n", "a long token": strings.Repeat("x", 300) + "\n"} {
		if out, words, exit := m.fleet(stdin, "forward", "box", "0:agent"); exit != 2 ||
			out != "" || !strings.Contains(words, "token") || strings.Contains(words, "xxx") {
			t.Errorf("%s: exit %d: %s%s", name, exit, out, words)
		}
	}
	for _, bind := range []string{"0.0.0.0", "[::]", "[::ffff:127.0.0.1]", "192.0.2.1"} {
		if _, words, exit := m.fleet("", "forward", "box", bind+":0:agent"); exit != 2 || !strings.Contains(words, "loopback") {
			t.Errorf("bind address %s: exit %d: %s", bind, exit, words)
		}
	}

	s, err := m.client().CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"sleep", "1000"}})
	if err != nil {
		t.Fatal(err)
	}
	tok := strings.Repeat("0123456789abcdef", 4)
	r, w := io.Pipe()
	ended := make(chan int, 1)
	go func() { // this goroutine ends when the session ends
		_, exit := m.fleetTo(w, cliTarget{m}, tok+"\n", "forward", "--json", "--session", s.ID, "box", "0:agent")
		w.Close()
		ended <- exit
	}()
	var doc wire.PortForward
	if err := json.NewDecoder(r).Decode(&doc); err != nil || doc.Target != "agent" || strings.Contains(fmt.Sprint(doc), tok) {
		t.Fatalf("forward description: got doc %+v, error %v; want the target agent and no token", doc, err)
	}
	go io.Copy(io.Discard, r) // this goroutine ends when the command exits
	checkTokenRequired(t, doc.ListenAddr, tok)

	// The forwarded port accepts only the token that was passed to `fleet forward`, and the agent's socket accepts
	// only tokens that the agent created.
	if resp, err := getStatus("tcp", doc.ListenAddr, strings.TrimSpace(m.must("", "token")), nil); err != nil || resp.StatusCode != 401 {
		t.Errorf("getStatus: got resp %v, error %v; want status 401 and no error", resp, err)
	}
	if resp, err := getStatus("unix", m.run+"/agent.sock", tok, nil); err != nil || resp.StatusCode != 401 {
		t.Errorf("getStatus: got resp %v, error %v; want status 401 and no error", resp, err)
	}

	call := func(method, path, body string) *http.Response {
		t.Helper()
		req, err := http.NewRequestWithContext(ctx(t), method, "http://"+doc.ListenAddr+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}

		req.Header.Set("Authorization", "Bearer "+tok)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		io.Copy(io.Discard, resp.Body)
		return resp
	}

	// Revoking the agent's tokens does not affect the forward, not even for requests with a
	// body.
	for range 2 {
		m.must("", "token", "revoke", "--all")
		if resp := call("POST", wire.PathSessions, `{"argv":["true"]}`); resp.StatusCode/100 != 2 {
			t.Errorf("create session: %s", resp.Status)
		}
		if resp := call("GET", "/v1/nothing", ""); resp.StatusCode != 404 {
			t.Errorf("unknown path: %s", resp.Status)
		}
	}

	// A checksum in a trailer is passed on and verified.
	for sum, want := range map[string]int{fmt.Sprintf("%x", sha256.Sum256([]byte("whole"))): 2, strings.Repeat("0", 64): 4} {
		req, err := http.NewRequestWithContext(ctx(t), "PUT",
			"http://"+doc.ListenAddr+wire.PathFiles+url.PathEscape(m.root+"/file"), io.MultiReader(strings.NewReader("whole")))
		if err != nil {
			t.Fatal(err)
		}

		req.Header.Set("Authorization", "Bearer "+tok)
		req.Trailer = http.Header{wire.HeaderSHA256: {sum}}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}

		resp.Body.Close()
		if resp.StatusCode/100 != want {
			t.Errorf("write with checksum %s: %s", sum, resp.Status)
		}
	}

	// Upgraded connections work too.
	c, err := net.Dial("tcp", doc.ListenAddr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	c.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprintf(c, "GET %s?to=%d HTTP/1.1\r\nHost: %s\r\nAuthorization: Bearer %s\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n",
		wire.PathForward, echo, doc.ListenAddr, tok, wire.UpgradeForward)
	in := bufio.NewReader(c)
	resp, err := http.ReadResponse(in, nil)
	if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("ReadResponse: got resp %v, error %v; want status http.StatusSwitchingProtocols and no error", resp, err)
	}

	io.WriteString(c, "stream")
	c.(*net.TCPConn).CloseWrite()
	if b, err := io.ReadAll(in); err != nil || string(b) != "maerts" {
		t.Errorf(`reading the forward: got %q, error %v; want "maerts"`, b, err)
	}

	if _, err := m.client().Signal(ctx(t), s.ID, "KILL"); err != nil {
		t.Fatal(err)
	}

	select {
	case exit := <-ended:
		if exit != 1 {
			t.Errorf("the forward exited with %s", strconv.Itoa(exit))
		}
	case <-time.After(time.Minute):
		t.Fatal("the forward is still running after its session has ended")
	}

	// The command runs in this process, so another test's child holds its listener between fork and exec.
	m.waitFor("the port to close", func() bool {
		c, err := net.Dial("tcp", doc.ListenAddr)
		if err == nil {
			c.Close()
		}
		return err != nil
	})
}
