package plugin_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/plugins/sdk"
)

func TestUnknownTransportListsAvailableAndRefusedOnes(t *testing.T) {
	c, d := home(t)
	withOwn(t, d)
	if err := os.WriteFile(filepath.Join(c.InstallDir, "fleet-transport-stray"), []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}

	_, err := c.LaunchTransport(t.Context(), "sock5", nil)
	if err == nil || fault.Of(err).Code != plugin.CodeMissing {
		t.Fatalf("got %v", err)
	}

	if want := "available transports: direct, proxycommand, proxyjump; refused transports: stray ("; !strings.Contains(err.Error(), want) {
		t.Errorf("got %q, want %q", err, want)
	}
}

func TestTransportGetsOnlyDeclaredWays(t *testing.T) {
	jumps := sdk.Target{Jumps: []sdk.Hop{{Host: "gate"}}}
	program := sdk.Target{Proxy: sdk.Proxy{Command: "relay"}}
	both := sdk.Target{Jumps: jumps.Jumps, Proxy: program.Proxy}
	for _, c := range []struct {
		ways    []string
		target  sdk.Target
		allowed bool
	}{
		{nil, sdk.Target{}, true},
		{nil, jumps, false},
		{nil, program, false},
		{[]string{sdk.WayJumps}, jumps, true},
		{[]string{sdk.WayJumps}, both, false},
		{[]string{sdk.WayJumps}, sdk.Target{}, false},
		{[]string{sdk.WayJumps, sdk.WayProgram}, both, true},
	} {
		if err := plugin.CheckTargetSupported(sdk.Description{Name: "acme", Ways: c.ways}, c.target); (err == nil) != c.allowed {
			t.Errorf("%q, %+v: got %v", c.ways, c.target, err)
		}
	}
}
