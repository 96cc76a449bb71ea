package batch

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"fleet.example/fleet/core/workstation/batch/orderspec"
)

func entryWith(t testing.TB, content string, mode os.FileMode) []byte {
	dir := t.TempDir()
	file := filepath.Join(dir, "k1")
	written := errors.Join(os.WriteFile(file, []byte(content), mode), os.Chmod(file, mode))
	archive, err := EachDir(dir).PackMachineFile("k1", "secrets")
	if written != nil || err != nil {
		t.Fatalf(`Archive("k1", "secrets"): got written %v, error %v; want no written and no error`, written, err)
	}
	return archive
}

func TestEntriesDifferOnlyInContentAndExecutableBit(t *testing.T) {
	for _, c := range []struct {
		content string
		mode    os.FileMode
		same    bool
	}{{"one", 0o664, true}, {"one", 0o700, false}, {"two", 0o600, false}} {
		if orderspec.HaveSameFiles(entryWith(t, "one", 0o600), entryWith(t, c.content, c.mode)) != c.same {
			t.Errorf("%+v: got the opposite", c)
		}
	}
}

// caseBlind is a disk that ignores case. Its files have names in lower case.
type caseBlind struct{ files fs.FS }

func (d caseBlind) Open(name string) (fs.File, error) { return d.files.Open(strings.ToLower(name)) }

func TestEntryNeedsExactNameOnAnyDisk(t *testing.T) {
	files := fstest.MapFS{"k1": {}, "42": {}}
	for _, disk := range []fs.FS{files, caseBlind{files}} {
		for name, want := range map[string]bool{"k1": false, "K1": true, "k2": true, "42": false} {
			if got := lacksExactName(disk, name); got != want {
				t.Errorf("%T lacks %s: %t", disk, name, got)
			}
		}
	}
}
