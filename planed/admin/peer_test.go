package admin

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/foreign"
	"fleet.example/fleet/core/system/socket"
)

func TestPlaneOfAnotherAccountIsNotAsked(t *testing.T) {
	dir, err := os.MkdirTemp("", "ad") // t.TempDir can be too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	foreign.Listen(t, filepath.Join(dir, "s"))
	if _, err := Dial(dir, "s"); !errors.Is(err, socket.ErrForeignOwner) {
		t.Errorf(`Dial(dir, "s"): got %v, want socket.ErrForeign`, err)
	}
}
