package socket_test

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/foreign"
	"fleet.example/fleet/core/system/socket"
)

// privateDirOwner returns a new private directory with a short path.
func privateDirOwner(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "dp")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func TestDialPrivateRefusesSocketOfAnotherAccount(t *testing.T) {
	path := filepath.Join(privateDirOwner(t), "s")
	l := foreign.Listen(t, path)
	if c, err := socket.DialPrivate(t.Context(), path); !errors.Is(err, socket.ErrForeignOwner) {
		t.Fatalf("DialPrivate: got %v, error %v; want socket.ErrForeignOwner", c, err)
	}

	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if b, err := io.ReadAll(c); len(b) > 0 || err != nil {
		t.Errorf("the other account received %q, %v", b, err)
	}
}

func TestDialPrivateNeedsPrivateDirectory(t *testing.T) {
	dir := privateDirOwner(t)
	path := filepath.Join(dir, "s")
	if _, err := socket.DialPrivate(t.Context(), path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing socket: %v", err)
	}

	l, err := socket.ListenPrivate(path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	c, err := socket.DialPrivate(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}

	c.Close()
	link := filepath.Join(privateDirOwner(t), "l")
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}

	if _, err := socket.DialPrivate(t.Context(), filepath.Join(link, "s")); !errors.Is(err, socket.ErrForeignOwner) {
		t.Errorf("a symbolic link: %v", err)
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if _, err := socket.DialPrivate(t.Context(), path); !errors.Is(err, socket.ErrForeignOwner) {
		t.Errorf("an open directory: %v", err)
	}
}
