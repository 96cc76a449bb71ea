package filearchive

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// fetch packs files as an order does, and returns the sorted names that arrive.
func fetch(t *testing.T, configure func(*Packer), paths []string) (names, failures []string) {
	t.Helper()
	var archive bytes.Buffer
	p := NewPacker(&archive)
	p.OnFailure = func(error) {}
	p.Rewind = func(length int64) error { archive.Truncate(int(length)); return nil }
	configure(p)
	if err := errors.Join(p.AddAll(paths), p.Close()); err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	got, err := Unpack(&archive, dir, false)
	if err != nil {
		t.Fatal(err)
	}

	for _, change := range got.Changes {
		names = append(names, string(change.Name))
	}
	if !got.IsChanges {
		names, _ = fs.Glob(os.DirFS(dir), "*")
	}
	slices.Sort(names)
	return names, got.Failures
}

func TestNamedDatabaseBringsItsCompanions(t *testing.T) { // R62
	t.Chdir(t.TempDir())
	if err := errors.Join(os.Mkdir("other", 0o700), os.Symlink("../m.db", "other/link")); err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{
		"m.db": sqliteMagics[0], "m.db-wal": "log", "m.db-shm": "index", "other/m.db-wal": "other",
		"encrypted": "noise", "encrypted-wal": sqliteMagics[1], "notes": "text", "notes-journal": "text",
	} {
		writeOrFail(t, name, []byte(content))
	}

	for _, c := range []struct {
		name, paths, exclude, refused string
		want, failure                 string
	}{
		{name: "alone", paths: "m.db", want: "m.db m.db-shm m.db-wal"},
		{name: "with its log", paths: "m.db-wal m.db", want: "m.db m.db-shm m.db-wal"},
		{name: "with another log", paths: "m.db other/m.db-wal", want: "m.db m.db-shm m.db-wal", failure: "unique base name"},
		{name: "through a link", paths: "other/link", want: "link link-shm link-wal"},
		{name: "encrypted", paths: "encrypted", want: "encrypted encrypted-wal"},
		{name: "no database", paths: "notes", want: "notes"},
		{name: "only the log", paths: "m.db-wal", want: "m.db-wal"},
		{name: "excluded companion", paths: "m.db", exclude: "*-shm", want: "m.db m.db-wal"},
		{name: "refused companion", paths: "m.db notes", refused: "m.db-wal", want: "notes", failure: "incomplete without m.db-wal"},
	} {
		for mode, held := range map[string]*wire.HeldFiles{"whole": nil, "changes": wire.NewHeldFiles(nil, MaxBytes)} {
			t.Run(c.name+"/"+mode, func(t *testing.T) {
				configure := func(p *Packer) {
					p.Held = held
					p.Exclude = strings.Fields(c.exclude)
					p.Open = func(path string) (*os.File, error) {
						if path == c.refused {
							return nil, fs.ErrNotExist // as for a limited key
						}
						return os.Open(path)
					}
				}

				names, failures := fetch(t, configure, strings.Fields(c.paths))
				if got := strings.Join(names, " "); got != c.want {
					t.Errorf("got %q, want %q", got, c.want)
				}
				if got := strings.Join(failures, "; "); !strings.Contains(got, c.failure) || (got == "") != (c.failure == "") {
					t.Errorf("got the failures %q, want %q", got, c.failure)
				}
			})
		}
	}
}

func TestSnapshotCommandCanBeRepeated(t *testing.T) {
	if _, err := exec.LookPath("sqlite3"); err != nil {
		t.Skip("sqlite3 is not installed; see contrib/setup.sh")
	}

	night := "sqlite3 FILE 'create table if not exists t(n); insert into t values (1)'\n" + snapshotCommand + "\n"
	cmd := exec.Command("sh", "-ec", night+night+"sqlite3 COPY 'select count(*) from t'")
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != "2\n" {
		t.Errorf("got %q, %v; want two rows", out, err)
	}
}

func TestCompanionWaitsForDatabase(t *testing.T) {
	for _, test := range []struct {
		name, file                      string
		receipt                         Receipt
		isExact, isSent, isPlaced, want bool
	}{
		{name: "unchanged database", file: "d/m.db-wal"},
		{name: "placed database", file: "d/m.db-wal", receipt: Receipt{IsLate: true}, isSent: true, isPlaced: true},
		{name: "unplaced database", file: "d/m.db-wal", isSent: true, want: true},
		{name: "late archive", file: "d/m.db-wal", receipt: Receipt{IsLate: true}, want: true},
		{name: "incomplete archive", file: "d/m.db-wal", receipt: Receipt{IsIncomplete: true}, isExact: true},
		{name: "incomplete archive of an older agent", file: "d/m.db-wal", receipt: Receipt{IsIncomplete: true}, want: true},
		{name: "not a companion", file: "d/m.db", receipt: Receipt{IsLate: true}},
	} {
		var change Change
		change.Name, change.IsExact = wire.Exact(test.file), test.isExact
		if got := change.WaitsForDatabase(test.receipt, test.isSent, test.isPlaced); got != test.want {
			t.Errorf("%s: got %v", test.name, got)
		}
	}
}

func TestDatabaseDisplacesCompanions(t *testing.T) {
	for _, test := range []struct {
		name                                  string
		isExact, isLate, hasSameContent, want bool
	}{
		{name: "changed", want: true},
		{name: "unchanged, with all its companions", isExact: true, hasSameContent: true, want: true},
		{name: "unchanged, from an older agent", hasSameContent: true},
		{name: "unchanged and late", isExact: true, isLate: true, hasSameContent: true},
	} {
		var change Change
		change.Name, change.IsExact = "d/m.db", test.isExact
		if got := change.DisplacesCompanions(Receipt{IsLate: test.isLate}, test.hasSameContent); got != test.want {
			t.Errorf("%s: got %v", test.name, got)
		}
	}
}
