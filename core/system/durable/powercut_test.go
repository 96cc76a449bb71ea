package durable

import (
	"errors"
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestChangesAreFlushed(t *testing.T) { // R1, R38
	for _, c := range []struct {
		name   string
		change func() error
	}{
		{"create", func() error { return WriteNewFile("new", []byte("new"), 0o600) }},
		{"replace", func() error { return WriteFile("old", []byte("new"), 0o600) }},
		{"rename", func() error { return Rename("old", "sub/new") }},
		{"remove", func() error { return Remove("old") }},
	} {
		t.Run(c.name, func(t *testing.T) {
			flushtest.Run(t, func(disk *flushtest.Disk) {
				dir := t.TempDir()
				t.Chdir(dir)
				if err := errors.Join(os.Mkdir("sub", 0o700), os.WriteFile("old", []byte("old"), 0o600)); err != nil {
					t.Fatal(err)
				}

				disk.Watch(dir)
				if err := c.change(); err != nil {
					t.Fatal(err)
				}
				disk.Require(dir)
			})
		})
	}
}
