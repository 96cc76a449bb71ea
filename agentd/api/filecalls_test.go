package api

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/agentd/files"
	"fleet.example/fleet/agentd/token"
	"fleet.example/fleet/core/protocol/wire"
)

// pipeListener is a listener for connections within the process.
type pipeListener struct {
	come chan net.Conn
	over chan struct{}
}

func (p pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.come:
		return c, nil
	case <-p.over:
		return nil, net.ErrClosed
	}
}
func (p pipeListener) Close() error { close(p.over); return nil }
func (pipeListener) Addr() net.Addr { return &net.UnixAddr{} }

func TestSlowClientsDoNotBlockFileRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		const size = 16 * pieceSize
		if err := os.WriteFile(filepath.Join(dir, "large"), make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
		s, _ := newTestServer(t)
		s.Files = &files.Files{Tree: files.Unconfined{}, Home: dir}
		tok, _ := s.Tokens.Mint(time.Hour, token.Grant{})
		l := pipeListener{make(chan net.Conn), make(chan struct{})}
		srv := s.AgentSocketServer()
		go srv.Serve(l)               // this goroutine ends when the server is closed
		defer time.Sleep(time.Minute) // gives the server simulated time to close its connections
		defer srv.Close()

		ask := func(method, path, more string) (net.Conn, *bufio.Reader) {
			near, far := net.Pipe()
			l.come <- far
			fmt.Fprintf(near, "%s %s%s HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer %s\r\n%s\r\n", method, wire.PathFiles, path, tok.Reveal(), more)
			return near, bufio.NewReader(near)
		}
		status := func(r *bufio.Reader) int {
			t.Helper()
			resp, err := http.ReadResponse(r, nil)
			if err != nil {
				t.Fatal(err)
			}
			return resp.StatusCode
		}
		stat := func() int {
			c, r := ask("GET", "large?stat", "")
			defer c.Close()
			return status(r)
		}

		// One client reads one piece of its file per second. The other clients read nothing, or send only one byte
		// per second.
		steady := make(chan int64, 1)
		{
			c, r := ask("GET", "large", "")
			defer c.Close()

			go func() {
				resp, err := http.ReadResponse(r, nil)
				var n int64
				for err == nil {
					time.Sleep(time.Second)
					var more int64
					more, err = io.CopyN(io.Discard, resp.Body, pieceSize)
					n += more
				}
				steady <- n
			}()
		}

		_, idle := ask("PUT", "nothing", "Content-Length: 1\r\n")
		for i := range maxFileRequests - 2 {
			if i%2 == 0 {
				c, _ := ask("GET", "large", "")
				defer c.Close()
				continue
			}

			c, _ := ask("PUT", fmt.Sprint("new", i), fmt.Sprintf("Content-Length: %d\r\n", size))
			defer c.Close()

			go func() { // this goroutine ends when the connection is closed
				for {
					if _, err := c.Write([]byte("x")); err != nil {
						return
					}
					time.Sleep(time.Second)
				}
			}()
		}

		synctest.Wait()
		if got := stat(); got != http.StatusTooManyRequests {
			t.Errorf("while all requests are new: status %d", got)
		}

		time.Sleep(slowClientThreshold)
		for range maxFileRequests - 1 { // the server ends a slow request to make room for each of these
			c, r := ask("GET", "large", "")
			defer c.Close()
			if got := status(r); got != http.StatusOK {
				t.Fatalf("with slow requests to replace: status %d", got)
			}
		}

		if got := status(idle); got != http.StatusBadRequest {
			t.Errorf("client that sent nothing: status %d", got)
		}
		if _, err := io.Copy(io.Discard, idle); err != nil {
			t.Errorf("connection of the client that sent nothing: %v", err)
		}
		if got := stat(); got != http.StatusTooManyRequests {
			t.Errorf("after all slow requests were replaced: status %d", got)
		}

		if n := <-steady; n != size {
			t.Errorf("the steady client got %d bytes of %d", n, size)
		}
	})
}
