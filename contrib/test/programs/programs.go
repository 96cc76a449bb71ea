// Package programs builds fleet's programs for tests that run them, and collects their
// output. Only tests use this package.
package programs

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

// Main builds programs in a temporary directory, sets dir to its path and runs the tests.
// It returns the exit code for TestMain.
func Main(m *testing.M, dir *string, build func(dir string) error) int {
	d, err := os.MkdirTemp("", "f") // short, because socket paths have a length limit
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(d)

	if err := build(d); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}

	*dir = d
	return m.Run()
}

// Plugins builds the first-party plugins in dir and writes plugins.lock, as in a version directory on a machine.
func Plugins(dir string) error {
	const name = "fleet-plugins"
	if err := Build(dir, nil, name); err != nil {
		return err
	}
	if err := os.Symlink(name, filepath.Join(dir, "agentd-probes")); err != nil {
		return err
	}
	if out, err := exec.Command(filepath.Join(dir, name), "lock", dir).CombinedOutput(); err != nil {
		return fmt.Errorf("cannot lock plugins: %w: %s", err, out)
	}
	return nil
}

// WriteExecutable writes a program to path. It blocks forks while it writes, because a child would inherit the open
// file, and running the program could then fail with ETXTBSY.
func WriteExecutable(path string, code []byte) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(path, code, 0o755)
}

// Output collects a program's output. It can be read while the program writes.
type Output struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.Write(p)
}

func (o *Output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.String()
}
