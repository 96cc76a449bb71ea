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
					file, err := os.Open(filepath.Join(shell.Dir, name))
					if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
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
