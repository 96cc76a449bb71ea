package socket

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestListenPrivateReplacesOnlySockets(t *testing.T) {
	dir, err := os.MkdirTemp("", "li") // t.TempDir can be too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	path := filepath.Join(dir, "s")
	old, err := ListenPrivate(path)
	if err != nil {
		t.Fatal(err)
	}

	old.SetUnlinkOnClose(false)
	old.Close()
	l, err := ListenPrivate(path) // ListenPrivate replaces the socket that a killed process left
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	if st, err := os.Stat(path); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the socket has mode %v, %v", st.Mode(), err)
	}

	c, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	c.Close()

	file := filepath.Join(dir, "f")
	if err := os.WriteFile(file, []byte("data"), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := ListenPrivate(file); err == nil || !strings.Contains(err.Error(), "is not a socket") {
		t.Errorf("a file was replaced: %v", err)
	}
	if b, err := os.ReadFile(file); err != nil || string(b) != "data" {
		t.Errorf("the file was changed: %q, %v", b, err)
	}
}
