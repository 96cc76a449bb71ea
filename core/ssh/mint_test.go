package ssh_test

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/fault"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/agentpath"
)

// serveMint answers one client on mint.sock after it has read all requests.
func serveMint(t *testing.T, dir string, requests int, answer string) <-chan error {
	t.Helper()
	l, err := net.Listen("unix", filepath.Join(dir, agentpath.MintSocket))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })

	served := make(chan error, 1)
	go func() { // this goroutine ends with the client, or when l is closed
		served <- func() error {
			conn, err := l.Accept()
			if err != nil {
				return err
			}
			defer conn.Close()

			r := bufio.NewReader(conn)
			for range requests {
				req, err := http.ReadRequest(r)
				if err == nil {
					_, err = io.Copy(io.Discard, req.Body)
				}
				if err != nil {
					return err
				}
			}

			_, err = io.WriteString(conn, answer)
			return err
		}()
	}()

	return served
}

// The fake agent answers only after it has received both requests, so the client must not wait for the first answer.
func TestTokenAndIdentityTakeOneRoundTrip(t *testing.T) { // R5
	c := operator(t, server(t, "")).confirmed(t)
	dir := t.TempDir()
	served := serveMint(t, dir, 2,
		"HTTP/1.1 200 OK\r\nContent-Length: 17\r\n\r\n{\"machine\":\"m_1\"}HTTP/1.1 200 OK\r\nContent-Length: 13\r\n\r\n{\"token\":\"t\"}")
	tok, id, err := fleetssh.NewAgentdDialer(c, agentpath.Dirs{Runtime: dir}, "", t.Logf).MintAndIdentify(t.Context())
	if err := errors.Join(err, <-served); err != nil || tok.Reveal() != "t" || id.MachineID != "m_1" {
		t.Errorf("MintAndIdentify: got %+v, error %v; want the token and machine m_1", id, err)
	}
}

func TestRefusedTokenIsAnError(t *testing.T) {
	c := operator(t, server(t, "")).confirmed(t)
	for answer, code := range map[string]string{
		"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n": "no_token",
		"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}":                "no_token",
		"HTTP/1.1 200 OK\r\nContent-Length: 20\r\n\r\n{":                "agent_down",
		"": "agent_down",
	} {
		dir := t.TempDir()
		serveMint(t, dir, 1, answer)
		_, err := fleetssh.NewAgentdDialer(c, agentpath.Dirs{Runtime: dir}, "", t.Logf).MintToken(t.Context(), "")
		if f := fault.Of(err); f == nil || f.Code != code {
			t.Errorf("%q: %v, want %s", answer, err, code)
		}
	}
}
