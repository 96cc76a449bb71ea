//go:build !portable

package watch

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"
)

func onDisk(t interface{ Fatal(...any) }, dir string) map[string]bool {
	all := map[string]bool{}
	err := filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err == nil && p != dir {
			all[strings.TrimPrefix(p, dir+"/")] = d.IsDir()
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// action is one attempt to change the tree.
type action struct{ what, a, b string }

func (d action) do(dir, outside string) {
	a, b := filepath.Join(dir, d.a), filepath.Join(dir, d.b)
	switch d.what {
	case "mkdir":
		os.Mkdir(a, 0o700)
	case "mkdir -p":
		os.MkdirAll(a+"/x/y", 0o700)
	case "write":
		os.WriteFile(a, []byte(d.b), 0o600)
	case "append":
		if f, err := os.OpenFile(a, os.O_WRONLY|os.O_APPEND, 0); err == nil {
			f.WriteString("more")
			f.Close()
		}
	case "symlink":
		os.Symlink("x", a)
	case "link":
		os.Link(a, b)
	case "rm":
		os.Remove(a)
	case "rm -r":
		os.RemoveAll(a)
	case "mv":
		unix.Rename(a, b)
	case "exchange":
		unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE)
	case "mv out":
		unix.Rename(a, filepath.Join(outside, filepath.Base(d.b)))
	case "mv in":
		unix.Rename(filepath.Join(outside, filepath.Base(d.a)), b)
	case "replace": // rename a to b, and create a new directory at a
		unix.Rename(a, b)
		os.Mkdir(a, 0o700)
	}
}

var actions = rapid.Custom(func(t *rapid.T) action {
	path := rapid.Custom(func(t *rapid.T) string {
		return strings.Join(rapid.SliceOfN(rapid.SampledFrom([]string{"x", "y", "z\xff"}), 1, 4).Draw(t, "path"), "/")
	})
	what := rapid.SampledFrom([]string{"mkdir", "mkdir", "mkdir -p", "write", "append",
		"symlink", "link", "rm", "rm -r", "mv", "mv", "mv", "exchange", "mv out", "mv in", "replace"})
	return action{what.Draw(t, "what"), path.Draw(t, "a"), path.Draw(t, "b")}
})

// A client that applies the events to its copy of the tree gets the same tree as on disk, or an
// overflow event. This holds for changes before the watch starts, for changes while a directory is
// being opened, watched or listed, and for changes that are faster than their reader.
func TestApplyingEventsReproducesTree(t *testing.T) { // R35
	base := t.TempDir()
	runs := 0
	lost := 0

	rapid.Check(t, func(t *rapid.T) {
		runs++
		dir, outside := fmt.Sprintf("%s/%d/in", base, runs), fmt.Sprintf("%s/%d/out", base, runs)
		for _, d := range []string{dir, outside} {
			if err := os.MkdirAll(d, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		defer os.RemoveAll(filepath.Dir(dir))

		for _, d := range rapid.SliceOfN(actions, 0, 6).Draw(t, "before") {
			d.do(dir, outside)
		}

		meanwhile := rapid.SliceOfN(rapid.SliceOfN(actions, 0, 3), 0, 12).Draw(t, "meanwhile")
		var mu sync.Mutex
		log := []string{}

		do := func(list []action, when string) {
			for _, d := range list {
				log = append(log, fmt.Sprintf("%s: %s %q %q", when, d.what, d.a, d.b))
				d.do(dir, outside)
			}
		}

		s := &Set{}
		defer s.Close()

		r, err := s.Open(Target{Dir: open(t, dir), Path: dir, ReportExisting: true, testHook: func(step string) {
			mu.Lock()
			defer mu.Unlock()
			if len(meanwhile) > 0 {
				do(meanwhile[0], step)
				meanwhile = meanwhile[1:]
			}
		}}, "")
		if err != nil {
			t.Fatal(err)
		}

		known := &replica{entries: map[string]bool{}}
		events := &follower{t: t, r: r}
		for _, list := range rapid.SliceOfN(rapid.SliceOfN(actions, 1, 8), 1, 4).Draw(t, "after") {
			mu.Lock()
			do(list, "then")
			mu.Unlock()
			if rapid.Bool().Draw(t, "wait") {
				events.sync(known, dir)
			}
		}

		mu.Lock()
		meanwhile = nil
		mu.Unlock()

		events.sync(known, dir)
		lost += known.lost
		if want := onDisk(t, dir); !maps.Equal(want, known.entries) {
			t.Fatalf("on disk: %q\nknown: %q\nevents:\n%s\nactions:\n%s", slices.Sorted(maps.Keys(want)),
				slices.Sorted(maps.Keys(known.entries)), strings.Join(events.seen, "\n"), strings.Join(log, "\n"))
		}
	})

	t.Logf("%d trees, %d overflows", runs, lost)
}
