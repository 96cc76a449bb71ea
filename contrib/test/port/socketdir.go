package port

import (
	"os"
	"testing"
)

// SocketDir returns a private directory for Unix sockets and removes it when the test ends.
// On macOS, a socket's path is limited to 103 bytes, and t.TempDir can exceed that because it
// includes the test's name.
func SocketDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "so")
	if err != nil {
		t.Fatalf("creating a directory for sockets: %v", err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
