package plugin

import (
	"io"
	"path/filepath"
	"syscall"
	"testing"
)

// forkDetector is an empty program. It reports an error if a process could start while it is being copied.
type forkDetector struct{ t *testing.T }

func (d forkDetector) Read([]byte) (int, error) {
	if syscall.ForkLock.TryLock() {
		syscall.ForkLock.Unlock()
		d.t.Error("a child can inherit the copy while it is open for writing")
	}
	return 0, io.EOF
}

func TestNoProcessStartsWhileCopyIsWritten(t *testing.T) {
	dir := t.TempDir()
	if err := writeExecutableAtomic(forkDetector{t}, filepath.Join(dir, "kept")); err != nil {
		t.Error(err)
	}
	if _, err := copyToDisk(forkDetector{t}, filepath.Join(dir, "image")); err != nil {
		t.Error(err)
	}
}
