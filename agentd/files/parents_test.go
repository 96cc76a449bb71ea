package files

import (
	"io/fs"
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

func checkMode(t *testing.T, path string, want fs.FileMode) {
	t.Helper()
	st, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if st.Mode() != want {
		t.Errorf("%s has mode %v, want %v", path, st.Mode(), want)
	}
}

func TestNewParentsArePrivateIfFileIs(t *testing.T) {
	for name, c := range map[string]struct {
		mode, onConflict string
		want             fs.FileMode
	}{
		"default":      {"", "", 0o750},
		"public file":  {"0644", "", 0o750},
		"private file": {"0600", "", 0o700},
		"merged JSON":  {"", wire.ConflictMergeJSON, 0o700},
	} {
		t.Run(name, func(t *testing.T) {
			f, dir := newFiles(t)
			write := func(parents bool) error {
				_, err := f.Write(WriteRequest{Path: "a/b/file", Body: strings.NewReader("{}"), Mode: c.mode, OnConflict: c.onConflict, MakeParents: parents})
				return err
			}
			if write(false) == nil {
				t.Error("the write succeeded without MakeParents")
			}

			checkEntries(t, dir)
			if err := write(true); err != nil {
				t.Fatal(err)
			}

			checkMode(t, dir+"/a", fs.ModeDir|c.want)
			checkMode(t, dir+"/a/b", fs.ModeDir|c.want)
			checkEntries(t, dir+"/a/b", "file")
		})
	}
}

func TestNewParentsInheritSetgid(t *testing.T) {
	tier.NeedLinux(t) // on macOS, new directories do not inherit the bit
	f, dir := newFiles(t)
	if err := os.Chmod(dir, fs.ModeSetgid|0o770); err != nil {
		t.Fatal(err)
	}
	if _, err := f.Write(WriteRequest{Path: "a/b/file", Body: strings.NewReader("x"), MakeParents: true}); err != nil {
		t.Fatal(err)
	}
	checkMode(t, dir, fs.ModeDir|fs.ModeSetgid|0o770)
	checkMode(t, dir+"/a", fs.ModeDir|fs.ModeSetgid|0o750)
	checkMode(t, dir+"/a/b", fs.ModeDir|fs.ModeSetgid|0o750)
}
