package flushtest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyFlushedChangesSurvive(t *testing.T) {
	for _, c := range []struct {
		name, script string
		flushed      string // by the test itself, because some sync programs ignore their arguments
		survives     bool
	}{
		{"no change", "true", "", true},
		{"file and directory", "echo a >new", "new .", true},
		{"only the file", "echo a >new", "new", false},
		{"only the directory", "echo a >new", ".", false},
		{"write after the flush", "sync; echo a >old", "", false},
		{"replacement", "echo a >new; mv new old", "old", false},
		{"removal", "rm old", "", false},
		{"new parent", "mkdir d; echo a >d/new", "d/new d", false},
		{"everything", "mkdir d; echo a >d/new; sync", "", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			Run(t, func(disk *Disk) {
				shell := exec.Command("sh", "-ec", c.script)
				shell.Dir = t.TempDir()
				if err := os.WriteFile(filepath.Join(shell.Dir, "old"), []byte("old"), 0o600); err != nil {
					t.Fatal(err)
				}

				disk.Watch(shell.Dir)
				if out, err := shell.CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, out)
				}

				for name := range strings.FieldsSeq(c.flushed) {
					if err := fsync(filepath.Join(shell.Dir, name)); err != nil {
						t.Fatal(err)
					}
				}

				if err := disk.Check(shell.Dir); (err == nil) != c.survives {
					t.Errorf("got %v, want survival: %v", err, c.survives)
				}
			})
		})
	}
}

// File systems such as ext4 give a removed file's inode number to the next file.
func TestNewFileDoesNotInheritFlush(t *testing.T) {
	Run(t, func(disk *Disk) {
		dir := disk.Watch(t.TempDir())
		path := filepath.Join(dir, "file")
		if err := errors.Join(write(path), fsync(path), os.Remove(path), write(path), fsync(dir)); err != nil {
			t.Fatal(err)
		}

		if disk.Check(path) == nil {
			t.Error("got no error, want unflushed content")
		}
	})
}

// verdict records a failure instead of failing the test.
type verdict struct {
	testing.TB
	failed  bool
	cleanup func()
}

func (v *verdict) Errorf(string, ...any) { v.failed = true }
func (v *verdict) Cleanup(f func())      { v.cleanup = f }

func TestRequireBeforeChecksOrderOfFlushes(t *testing.T) {
	for _, c := range []struct {
		name, script string
		fails        bool
	}{
		{"in order", "echo a >data; sync; : >marker; sync", false},
		{"flushed too late", "echo a >data; : >marker; sync", true},
		{"written too late", ": >marker; sync; echo a >data; sync", true},
		{"never flushed", "echo a >data; : >marker", true},
		{"no marker", "echo a >data; sync", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			Run(t, func(disk *Disk) {
				got := &verdict{TB: t}
				disk.t = got

				shell := exec.Command("sh", "-ec", c.script)
				shell.Dir = disk.Watch(t.TempDir())
				disk.RequireBefore(shell.Dir+"/marker", shell.Dir+"/data")
				if out, err := shell.CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, out)
				}

				got.cleanup()
				if got.failed != c.fails {
					t.Errorf("got failure: %v, want %v", got.failed, c.fails)
				}
			})
		})
	}
}

func write(path string) error { return os.WriteFile(path, []byte("content"), 0o600) }

func fsync(path string) error {
	file, err := os.Open(path)
	return errors.Join(err, file.Sync(), file.Close())
}
