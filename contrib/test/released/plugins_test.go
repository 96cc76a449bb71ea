//go:build integration

package released_test

import (
	"context"
	"errors"
	"io"
	"os"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/plugins/sdk"
)

// The transports of the second release stand for those that vendors have built with its SDK.
func TestReleasedTransportGetsProcessForEachConnection(t *testing.T) {
	pool := &plugin.Pool{Catalog: plugin.MachineCatalog(released.Second.Need(t).Fleet(), "")}
	pool.Catalog.SocketBaseDir = port.SocketDir(t)
	pool.Catalog.Timeouts.Start = time.Minute
	defer pool.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	processes := map[*plugin.Process]bool{}
	for range 2 {
		transport, err := pool.AcquireTransport(ctx, "proxycommand", sdk.NoTransportHost{})
		if err != nil {
			t.Fatal(err)
		}

		processes[transport.Process] = true
		conn, _, err := transport.Dial(ctx, sdk.Target{Proxy: sdk.Proxy{Command: "sh -c 'printf hello; cat'", Environ: []string{"PATH=" + os.Getenv("PATH")}}})
		if err != nil {
			t.Fatal(err)
		}

		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		got := make([]byte, len("hello"))
		_, err = io.ReadFull(conn, got)
		if err := errors.Join(err, conn.Close(), transport.Close()); err != nil || string(got) != "hello" {
			t.Errorf("got %q, %v", got, err)
		}
	}

	if len(processes) != 2 {
		t.Error("two connections have shared a process")
	}
}
