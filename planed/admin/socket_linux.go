package admin

import (
	"fmt"
	"os"
	"path/filepath"
)

// maxSocketPath is the maximum length of a socket's path in bytes.
const maxSocketPath = 107

// shortSocketPath returns a path to the socket that fits in maxSocketPath bytes, even if dir itself is longer. The
// returned path is valid until done is called.
func shortSocketPath(dir, name string) (path string, done func(), err error) {
	if p := filepath.Join(dir, name); len(p) <= maxSocketPath {
		return p, func() {}, nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return "", nil, err
	}
	return fmt.Sprintf("/proc/self/fd/%d/%s", d.Fd(), name), func() { d.Close() }, nil
}
