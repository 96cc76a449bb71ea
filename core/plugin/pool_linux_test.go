package plugin_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/plugins/sdk"
)

func ownPool(t *testing.T) (*plugin.Pool, string) {
	c, d := home(t)
	withOwn(t, d)
	pool := &plugin.Pool{Catalog: c}
	t.Cleanup(func() {
		pool.Close()
		nothingLeft(t, d)
	})
	return pool, d
}

func TestOneServiceManagerServesManyMachines(t *testing.T) {
	pool, d := ownPool(t)
	var users sync.WaitGroup
	for range 8 {
		users.Go(func() {
			s, err := pool.AcquireServiceManager(timeoutContext(t, time.Minute), "plain")
			if err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(func() { s.Close() })
		})
	}

	users.Wait()
	if running := launches(t, d); len(running) != 1 {
		t.Errorf("want one process, got %v", running)
	}
}

func TestLateServiceManagerGetsNoNewMachines(t *testing.T) { // R41
	pool, d := ownPool(t)
	first, err := pool.AcquireServiceManager(timeoutContext(t, time.Minute), "plain")
	if err != nil {
		t.Fatal(err)
	}

	if _, err := first.Detect(timeoutContext(t, 0), here(t)); err == nil {
		t.Fatal("a call without time has succeeded")
	}
	if _, err := pool.AcquireServiceManager(timeoutContext(t, time.Minute), "plain"); err != nil {
		t.Fatal(err)
	}
	if running := launches(t, d); len(running) != 2 {
		t.Errorf("want a second process, got %v", running)
	}
}

// listener is a TransportHost that passes on the output of a ProxyCommand.
type listener struct {
	sdk.NoTransportHost
	received chan string
}

func (l listener) Output(_ context.Context, data []byte) {
	l.received <- strings.TrimSpace(string(data))
}

// program is a connection to a ProxyCommand that echoes its input, and does not end with that input.
type program struct {
	net.Conn
	transport *plugin.Transport
	pid       string
}

func dialProgram(t *testing.T, pool *plugin.Pool) program {
	t.Helper()
	ctx, th := timeoutContext(t, time.Minute), listener{received: make(chan string, 8)}
	transport, err := pool.AcquireTransport(ctx, "proxycommand", th)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { transport.Close() })

	conn, _, err := transport.Dial(ctx, sdk.Target{
		Proxy: sdk.Proxy{Command: `sh -c 'echo $$ >&2; printf .; cat; exec sleep 600'`, Environ: []string{"PATH=" + os.Getenv("PATH")}},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })

	select {
	case pid := <-th.received:
		return program{conn, transport, pid}
	case <-ctx.Done():
		t.Fatal("the program's output did not reach its own connection")
		return program{}
	}
}

func (p program) mustEcho(t *testing.T) {
	t.Helper()
	_ = p.SetDeadline(time.Now().Add(time.Minute))
	_, _ = io.WriteString(p, "x") // a failure shows below
	got := make([]byte, 2)
	if _, err := io.ReadFull(p, got); err != nil || string(got) != ".x" {
		t.Fatalf("got %q, %v", got, err)
	}
}

func TestOneTransportServesManyConnections(t *testing.T) {
	pool, d := ownPool(t)
	first, second := dialProgram(t, pool), dialProgram(t, pool)
	if running := launches(t, d); len(running) != 1 || first.pid == second.pid {
		t.Fatalf("want one process and two programs, got %v, %s and %s", running, first.pid, second.pid)
	}

	if err := errors.Join(first.Close(), first.transport.Close()); err != nil {
		t.Fatal(err)
	}

	for ctx := timeoutContext(t, time.Minute); ; time.Sleep(10 * time.Millisecond) {
		if _, err := os.Stat("/proc/" + first.pid); err != nil {
			break
		}
		if ctx.Err() != nil {
			t.Fatal("the program of the closed connection still runs")
		}
	}

	second.mustEcho(t)
}

func TestDeadTransportIsReplaced(t *testing.T) { // R41
	pool, d := ownPool(t)
	first := dialProgram(t, pool)
	for _, pid := range processesOf(t, d) {
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
	}

	exitIsKnown := func() bool {
		_, _, err := first.transport.Dial(timeoutContext(t, time.Minute), sdk.Target{})
		return err != nil && fault.Of(err).Code == plugin.CodeCrashed
	}
	if !programs.Await(time.Minute, exitIsKnown) {
		t.Fatal("no dial reports the end of the plugin")
	}

	first.transport.Close()
	dialProgram(t, pool).mustEcho(t)
}

func TestTransportThatCannotShareGetsProcessForEachConnection(t *testing.T) {
	pool, d := ownPool(t)
	for want := 1; want <= 3; want++ {
		transport, err := pool.AcquireTransport(timeoutContext(t, time.Minute), "direct", sdk.NoTransportHost{})
		if err != nil {
			t.Fatal(err)
		}
		defer transport.Close()
		if running := launches(t, d); len(running) != want {
			t.Errorf("want %d processes, got %v", want, running)
		}
	}
}
