package admin

import (
	"fmt"
	"os"
	"path/filepath"
)

// maxPath is the maximum length of a socket's path in bytes.
const maxPath = 107

// short returns a path to the socket that fits in maxPath bytes, even if dir itself is longer. The
// returned path is valid until done is called.
func short(dir, name string) (path string, done func(), err error) {
	if p := filepath.Join(dir, name); len(p) <= maxPath {
		return p, func() {}, nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return "", nil, err
	}
	return fmt.Sprintf("/proc/self/fd/%d/%s", d.Fd(), name), func() { d.Close() }, nil
}
