package admin

import (
	"fmt"
	"path/filepath"
)

const maxSocketPath = 103

func shortSocketPath(dir, name string) (path string, done func(), err error) {
	p := filepath.Join(dir, name)
	if len(p) > maxSocketPath {
		return "", nil, fmt.Errorf("the path %s is too long for a socket (limit %d bytes)", p, maxSocketPath)
	}
	return p, func() {}, nil
}
