package filecopy

import (
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOpenDestinationFollowsRulesOfCp(t *testing.T) {
	dir := t.TempDir()
	for _, err := range []error{os.MkdirAll(dir+"/d/sub", 0o700), os.WriteFile(dir+"/f", nil, 0o600), os.Symlink("d", dir+"/to-d"),
		os.Symlink("f", dir+"/to-f"), os.Symlink("none", dir+"/dangling"), os.Symlink("loop", dir+"/loop")} {
		if err != nil {
			t.Fatal(err)
		}
	}

	for _, x := range []struct{ at, base, as, path, name, code string }{
		{at: "d", base: "x", path: "d/x", name: "x"},
		{at: "d/", base: "x", path: "d/x", name: "x"},
		{at: "to-d", base: "x", path: "to-d/x", name: "x"},
		{at: "d", base: ".", path: "d", name: ""},
		{at: "d", base: "..", path: "d", name: ""},
		{at: "d", base: "", path: "d", name: ""},
		{at: "d", base: "a/b", code: wire.CodeBadRequest},
		{at: "d/sub", as: wire.TreeNamed, base: "x", path: "d/sub", name: "sub"},
		{at: "d/sub", as: wire.TreeInside, base: "x", path: "d/sub/x", name: "x"},
		{at: "f", as: wire.TreeInside, base: "x", code: wire.CodeNotADir},
		{at: "f", base: "x", path: "f", name: "f"},
		{at: "to-f", base: "x", path: "f", name: "f"},
		{at: "dangling", base: "x", path: "none", name: "none"},
		{at: "loop", base: "x", code: wire.CodeBadRequest},
		{at: "new", base: "x", path: "new", name: "new"},
		{at: "new/", base: "x", path: "new/", name: "new"},
		{at: "none/new", base: "x", code: wire.CodeNotFound},
		{at: "f/new", base: "x", code: wire.CodeNotADir},
		{at: "none/..", base: "x", code: wire.CodeNotFound},
	} {
		d, err := OpenDestination(LocalFS{}, dir+"/"+x.at, x.base, x.as)
		if err != nil {
			if got := fileErrorRefusal(err, "").Code; got != x.code || x.code == "" {
				t.Errorf("%+v: got %s, error %v; want %q and non-empty x.code", x, got, err, x.code)
			}
			continue
		}
		if got := strings.TrimPrefix(d.DisplayPath(), dir+"/"); got != x.path || d.entryName != x.name || x.code != "" {
			t.Errorf("%+v: OpenDestination: got %q, d.name %q; want %v, d.name = %v and empty x.code", x, got, d.entryName, x.path, x.name)
		}
		d.Close()
	}
}

func TestFileIsNotCopiedToNameWithSlash(t *testing.T) {
	dir := t.TempDir()
	write(t, dir+"/from", "x", 0o600)
	o := attempt{from: dir + "/from", to: dir + "/new/", plain: true}.run(t)
	if list, _ := os.ReadDir(dir); len(list) != 1 || o.received == nil {
		t.Errorf("os.ReadDir(dir): got %+v, list %v; want 1 entry in list and o.received set", o, list)
	}
}

// A path or symbolic link that leads out of an os.Root is refused, for a source and for a
// destination (R33).
func TestRootConfinesCopy(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(dir+"/root/sub", 0o700); err != nil {
		t.Fatal(err)
	}

	write(t, dir+"/secret", "mine", 0o600)
	for name, to := range map[string]string{"out": "..", "file": "../secret", "absolute": dir, "deep": "sub/../../secret"} {
		if err := os.Symlink(to, dir+"/root/"+name); err != nil {
			t.Fatal(err)
		}
	}

	root, err := os.OpenRoot(dir + "/root")
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()

	for _, at := range []string{"..", "../secret", "out/secret", "file", "absolute/secret", "deep", "sub/../../secret", dir + "/secret"} {
		if s, err := OpenSource(root, at, false); err == nil {
			s.Close()
			t.Errorf("source %s outside the root was opened", at)
		}
	}

	for _, at := range []string{"..", "../new", "out", "out/new", "file", "absolute/new", "deep", dir + "/new", "sub/../../new"} {
		if d, err := OpenDestination(root, at, "new", ""); err == nil {
			d.Close()
			t.Errorf("destination %s outside the root was opened as %q", at, d.DisplayPath())
		}
	}

	d, err := OpenDestination(root, "sub", "new", "")
	if err != nil {
		t.Fatal(err)
	}
	d.Close()
}
