package session

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/foreign"
	"fleet.example/fleet/core/system/socket"
)

func TestTokenIsNotSentToAnotherAccount(t *testing.T) {
	dir, err := os.MkdirTemp("", "se") // t.TempDir can be too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "s")
	foreign.Listen(t, path)
	if _, err := dialAndGreet(t.Context(), &record{HostSocket: path, HostToken: "t"}); !errors.Is(err, socket.ErrForeignOwner) {
		t.Errorf("dialAndGreet: got %v, want socket.ErrForeignOwner", err)
	}
}
