// Package flushtest tells a test what a power cut would lose. It needs no privileges, and no hooks in the code under test.
//
// It assumes the least that a file system promises. A file keeps the content that it had at its last fsync, and a
// directory keeps the entries that it had at its last fsync. sync and syncfs flush everything. Unlike on ext4, flushing
// one file never saves another.
//
// The kernel reports the flushes, so those of libraries, child processes and shell scripts count too.
//
// # Use
//
// Killing a process cannot reveal a missing flush, because the kernel still has the data. When code must survive a
// power cut, add a fast test to its package's `powercut_test.go`:
//
//	flushtest.Run(t, func(disk *flushtest.Disk) {
//		path := filepath.Join(disk.Watch(t.TempDir()), "state")
//		save(path)
//		disk.Require(path) // fails unless the content and the directory entry were flushed
//	})
//
// Then remove the flush, and check that the test fails. These tests need Linux 5.7 or later, but not root.
package flushtest

import (
	"bytes"
	"errors"
	"flag"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// childEnv is set in the process that runs the test's body.
const childEnv = "FLEET_FLUSHTEST"

// Run calls body() in a new process, because a process cannot stop intercepting its flushes. That process starts the
// test again, so call Run first, and outside a synctest bubble. Run skips the test on systems other than Linux 5.7 or later.
func Run(t *testing.T, body func(disk *Disk)) {
	t.Helper()
	if os.Getenv(childEnv) == "" {
		runInChild(t)
		return
	}

	disk := &Disk{t: t, flushed: map[fileID]state{}, pinned: map[fileID]bool{}}
	err := intercept(disk)
	switch {
	case errors.Is(err, errors.ErrUnsupported) && os.Getenv("FLEET_LAB") != "required":
		t.Skip(err)
	case err != nil:
		t.Fatal(err)
	}

	body(disk)
}

func runInChild(t *testing.T) {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	args := []string{"-test.run=" + pattern, "-test.v"}
	if _, isLimited := t.Deadline(); isLimited {
		args = append(args, "-test.timeout=5m")
	}
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") {
			args = append(args, "-"+f.Name+"="+f.Value.String())
		}
	})

	child := exec.CommandContext(t.Context(), program, args...)
	child.Env = append(os.Environ(), childEnv+"=1", "GORACE=atexit_sleep_ms=0")
	out, err := child.CombinedOutput()

	switch {
	case err == nil && bytes.Contains(out, []byte("--- PASS: "+t.Name()+" ")):
	case err == nil && bytes.Contains(out, []byte("--- SKIP: "+t.Name()+" ")):
		t.Skip("needs seccomp notifications (Linux 5.7) to observe flushes")
	default:
		t.Fatalf("the test's process did not pass: %v\n%s", err, out)
	}
}
