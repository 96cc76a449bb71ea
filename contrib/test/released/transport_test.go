//go:build integration

package released_test

import (
	"context"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// The mux of the second release knows no chosen transport. It must refuse the request, and not connect directly.
func TestReleasedMuxRefusesChosenTransport(t *testing.T) {
	program := filepath.Join(released.Second.Need(t).Bin, "fleet-host")
	for _, name := range []string{"HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"} {
		t.Setenv(name, t.TempDir())
	}
	t.Setenv("XDG_RUNTIME_DIR", port.SocketDir(t))

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	server, err := mux.Open(ctx, mux.Options{FleetHostPath: program, Private: true})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()

	refuses := func(transport *sshconfig.Transport) bool {
		chain := &sshconfig.Chain{Target: &sshconfig.Config{Alias: "box", HostName: "127.0.0.1", Port: closedPort(t), User: "dana", Transport: transport}}
		key, err := mux.RouteKeyOf(chain)
		if err != nil {
			t.Fatal(err)
		}

		hello := mux.Hello{
			Op:         mux.OpToken,
			RouteKey:   key,
			Host:       "box",
			PlaneURL:   "https://plane.invalid",
			MachineID:  "m_aaaaaaaaaaaaaaaaaaaaaaaaaa",
			DataDir:    "/data",
			RuntimeDir: "/run/data",
		}

		_, _, err = server.Do(ctx, hello, func() *sshconfig.Chain { return chain })
		t.Log(err)
		return err != nil && strings.Contains(err.Error(), "does not match the digest")
	}
	if refuses(nil) {
		t.Error("the mux refuses a route without a transport")
	}

	if !refuses(&sshconfig.Transport{Name: "socks5"}) {
		t.Error("the mux does not refuse the transport")
	}
}

// closedPort returns a port on the loopback interface on which nothing listens.
func closedPort(t *testing.T) int {
	addr, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	return int(netip.MustParseAddrPort(addr).Port())
}
