//go:build integration

package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// serveReversed accepts connections, reads each one to its end, and sends the same bytes
// back in reverse order.
func serveReversed(t *testing.T, network, address string) net.Listener {
	l, err := net.Listen(network, address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go answerReversed(l) // this goroutine ends when the listener is closed
	return l
}

func answerReversed(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}

		go func() { // this goroutine ends when the connection is closed
			defer c.Close()
			b, _ := io.ReadAll(c)
			for i := range len(b) / 2 {
				b[i], b[len(b)-1-i] = b[len(b)-1-i], b[i]
			}
			c.Write(b)
		}()
	}
}

// serveEnv is the environment variable that makes the test program call runReverseServer(). Its
// value is the path of the socket.
const serveEnv = "FLEET_TEST_SERVE"

func runReverseServer(socket string) int {
	l, err := net.Listen("unix", socket)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	answerReversed(l)
	return 0
}

func TestForwardPassesHalfClose(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	tcp := serveReversed(t, "tcp4", "127.0.0.1:0")
	portOf := func(l net.Listener) string { return strconv.Itoa(l.Addr().(*net.TCPAddr).Port) }
	socket := m.root + "/s.sock"
	serveReversed(t, "unix", socket)

	targets := []string{portOf(tcp), socket}
	if six, err := net.Listen("tcp6", "[::1]:0"); err == nil { // if the system has IPv6
		six.Close()
		unused, err := port.Reserve() // agentd tries 127.0.0.1 first, where another test may listen on the same port
		if err != nil {
			t.Fatal(err)
		}
		targets = append(targets, portOf(serveReversed(t, "tcp6", strings.Replace(unused, "127.0.0.1", "[::1]", 1))))
	}

	c := m.client()
	for _, to := range targets {
		conn, err := c.DialRemote(ctx(t), to)
		if err != nil {
			t.Fatalf("DialRemote failed: %v, %v", to, err)
		}

		content := make([]byte, 300_000)
		rand.Read(content)
		go func() { // this goroutine ends when the connection is closed
			conn.Write(content)
			conn.(interface{ CloseWrite() error }).CloseWrite()
		}()

		got, err := io.ReadAll(conn)
		for i := range len(got) / 2 {
			got[i], got[len(got)-1-i] = got[len(got)-1-i], got[i]
		}
		if err != nil || !bytes.Equal(got, content) {
			t.Errorf("%s: %d bytes came back, %v", to, len(got), err)
		}
		conn.Close()
	}
}

func TestManyConcurrentForwards(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	l := serveReversed(t, "tcp4", "127.0.0.1:0")
	to := strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
	c := m.client()

	conns := make([]net.Conn, 300)
	for i := range conns {
		conn, err := c.DialRemote(ctx(t), to)
		if err != nil {
			t.Fatalf("DialRemote failed: %v, %v", i, err)
		}
		defer conn.Close()
		conns[i] = conn
	}

	var wg sync.WaitGroup
	for i, conn := range conns { // all connections are open before the first one sends data
		wg.Go(func() {
			io.WriteString(conn, strconv.Itoa(100_000+i))
			conn.(interface{ CloseWrite() error }).CloseWrite()
			b, err := io.ReadAll(conn)
			if err != nil || len(b) != 6 {
				t.Errorf("io.ReadAll(conn): got %v, %q, error %v; want 6 entries and no error", i, string(b), err)
			}
		})
	}

	wg.Wait()
}

// A forward serves hundreds of connections to a server in a session. When the session ends,
// the forward and its connections end, and fleet says why.
func TestForwardEndsWithItsSession(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	socket := m.root + "/child.sock"
	s, err := m.client().CreateSession(ctx(t), wire.SessionRequest{Argv: []string{exe}, Env: map[string]string{serveEnv: socket}})
	if err != nil {
		t.Fatal(err)
	}

	m.waitFor("the command to accept connections", func() bool { return accepts("unix", socket) })
	r, w := io.Pipe()
	type end struct {
		words string
		exit  int
	}

	ended := make(chan end, 1)
	go func() { // this goroutine ends when the session ends
		words, exit := m.fleetTo(w, cliTarget{m}, "", "forward", "--json", "--session", s.ID, "box", "0:"+socket)
		w.Close()
		ended <- end{words, exit}
	}()

	var doc wire.PortForward
	if err := json.NewDecoder(r).Decode(&doc); err != nil || doc.ListenPort == 0 {
		t.Fatalf("Decode: got doc %+v, error %v; want doc.ListenPort other than 0 and no error", doc, err)
	}

	go io.Copy(io.Discard, r) // this goroutine ends when the command exits
	conns := make([]*net.TCPConn, 300)
	for i := range conns {
		c, err := net.Dial("tcp", doc.ListenAddr)
		if err != nil {
			t.Fatalf(`Dial("tcp", doc.Listen) failed: %v, %v`, i, err)
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(time.Minute))
		conns[i] = c.(*net.TCPConn)
		io.WriteString(c, strconv.Itoa(100_000+i))
	}

	const stay = 3 // number of connections that stay open until the session ends
	for i, c := range conns[stay:] {
		c.CloseWrite()
		want := []byte(strconv.Itoa(100_000 + stay + i))
		slices.Reverse(want)
		if b, err := io.ReadAll(c); err != nil || string(b) != string(want) {
			t.Errorf("%d: reading the forward: got %q, error %v; want all of the expected bytes", i, b, err)
		}
	}

	if _, err := m.client().Signal(ctx(t), s.ID, "KILL"); err != nil {
		t.Fatal(err)
	}

	select {
	case e := <-ended:
		if e.exit != 1 || !strings.Contains(e.words, "session "+s.ID+" exited, so forwarding stopped") {
			t.Errorf("exit %d: %s", e.exit, e.words)
		}
	case <-time.After(time.Minute):
		t.Fatal("the forward is still running after its session has ended")
	}

	for _, c := range conns[:stay] {
		if b, err := io.ReadAll(c); len(b) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a connection is still open after its session has ended: %q, %v", b, err)
		}
	}

	if c, err := net.Dial("tcp", doc.ListenAddr); err == nil {
		c.Close()
		t.Error("the port is still open")
	}
}

func TestForwardToInvalidTargetFails(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	l := serveReversed(t, "tcp4", "127.0.0.1:0")

	// The test needs a port on which nothing listens, and uses the local port of this connection. No program can
	// start to listen on that port while the connection is open.
	outgoing, err := net.Dial("tcp4", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer outgoing.Close()

	if err := os.WriteFile(m.root+"/file", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	c := m.client()
	for to, code := range map[string]string{
		strconv.Itoa(outgoing.LocalAddr().(*net.TCPAddr).Port): wire.CodeNoListener,
		m.root + "/none":               wire.CodeNoListener,
		m.root + "/file":               wire.CodeNoListener,
		"/" + strings.Repeat("x", 200): wire.CodeNoListener,
		"":                             wire.CodeBadRequest,
		"0":                            wire.CodeBadRequest,
		"99999":                        wire.CodeBadRequest,
		"localhost:0":                  wire.CodeBadRequest,
		outgoing.LocalAddr().String():  wire.CodeNoListener,
		"@abstract":                    wire.CodeBadRequest,
	} {
		conn, err := c.DialRemote(ctx(t), to)
		if err == nil {
			conn.Close()
		}
		if f := fault.Of(err); f == nil || f.Code != code {
			t.Errorf("%q: %v, want %s", to, err, code)
		}
	}
}
