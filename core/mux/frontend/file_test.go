package frontend

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/foreign"
)

func TestSocketOfAnotherAccountGetsNoCommand(t *testing.T) {
	dir, err := os.MkdirTemp("", "qk")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	path := filepath.Join(dir, "s")
	foreign.Listen(t, path)
	c, err := dial(path)
	if err == nil {
		syscall.Close(int(c))
	}
	if !errors.Is(err, errOtherAccount) {
		t.Errorf("fleet would send its command line and environment: %v", err)
	}
}
