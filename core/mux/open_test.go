package mux

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/foreign"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/socket"
)

func TestFleetHostOfAnotherAccountIsRefused(t *testing.T) {
	dir, err := os.MkdirTemp("", "mx")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	o := Options{FleetHostPath: "/nonexistent", SharedSocket: filepath.Join(dir, "s")}
	foreign.Listen(t, o.SharedSocket)
	for _, o.MayStartShared = range []bool{false, true} {
		if _, err := Open(t.Context(), o); !errors.Is(err, socket.ErrForeignOwner) || fault.Of(err).Hint == "" {
			t.Errorf("Open, which may start fleet-host: %t: %v", o.MayStartShared, err)
		}
	}

	if _, err := ConnectIfRunning(t.Context(), o); !errors.Is(err, socket.ErrForeignOwner) {
		t.Errorf("ConnectIfRunning: %v", err)
	}
}
