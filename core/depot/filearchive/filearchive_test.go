package filearchive

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func packed(t *testing.T, path string) []byte {
	var archive bytes.Buffer
	packer := NewPacker(&archive)
	packer.IncludeSymlinks = true
	must(t, errors.Join(packer.Add(path), packer.Close()))
	return archive.Bytes()
}

func TestSameFilesGiveSameArchive(t *testing.T) {
	from := filepath.Join(t.TempDir(), "app")
	must(t, os.MkdirAll(from+"/bin", 0o755))
	must(t, os.WriteFile(from+"/bin/tool", []byte("content"), 0o755))
	must(t, os.Symlink("bin/tool", from+"/link"))
	archive := packed(t, from)
	must(t, os.Chtimes(from+"/bin/tool", time.Time{}, time.Unix(1000, 0)))
	if !bytes.Equal(packed(t, from+"/."), archive) {
		t.Error("the archive depends on times or on the form of the path")
	}

	to := t.TempDir()
	_, err := Unpack(bytes.NewReader(archive), to, true)
	must(t, err)
	content, _ := os.ReadFile(to + "/app/link")

	info, err := os.Stat(to + "/app/bin/tool")
	if err != nil || string(content) != "content" || info.Mode()&0o100 == 0 {
		t.Errorf("got %q, %v, %v", content, info, err)
	}
}

func TestPackerRefusesTooMuch(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sparse")
	must(t, errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, MaxBytes+1)))
	if err := NewPacker(new(bytes.Buffer)).Add(path); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v", err)
	}
}

func hostileArchives(t testing.TB) map[string][]byte {
	archives := map[string][]byte{}
	for name, headers := range map[string][]tar.Header{
		"parent":        {{Name: "../outside"}},
		"absolute":      {{Name: "/outside"}},
		"symbolic link": {{Name: "link", Typeflag: tar.TypeSymlink, Linkname: ".."}},
		"hard link":     {{Name: "link", Typeflag: tar.TypeLink, Linkname: "../outside"}},
		"pipe":          {{Name: "pipe", Typeflag: tar.TypeFifo}},
		"twice":         {{Name: "file"}, {Name: "file"}},
		"too large":     {{Name: "file", Size: MaxBytes + 1}},
		"cut off":       {{Name: "file", Size: 10}},
	} {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		for _, header := range headers {
			must(t, w.WriteHeader(&header))
		}
		archives[name] = archive.Bytes()
	}

	return archives
}

func TestUnpackRefusesHostileArchives(t *testing.T) {
	for name, archive := range hostileArchives(t) {
		if _, err := Unpack(bytes.NewReader(archive), t.TempDir(), false); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func FuzzUnpackStaysInDirectory(f *testing.F) {
	for _, archive := range hostileArchives(f) {
		f.Add(archive)
	}
	f.Fuzz(func(t *testing.T, archive []byte) {
		parent := t.TempDir()
		must(t, os.Mkdir(parent+"/to", 0o700))
		Unpack(bytes.NewReader(archive), parent+"/to", true)
		if entries, _ := os.ReadDir(parent); len(entries) != 1 {
			t.Errorf("the parent has %v", entries)
		}
	})
}

func TestOnlyTrustedArchiveOverridesUmask(t *testing.T) {
	from := filepath.Join(t.TempDir(), "site")
	must(t, errors.Join(os.Mkdir(from, 0o700), os.WriteFile(from+"/page", nil, 0o600), os.Chmod(from, 0o755), os.Chmod(from+"/page", 0o664)))
	archive := packed(t, from)
	defer syscall.Umask(syscall.Umask(0o077))

	for trusted, want := range map[bool][2]os.FileMode{true: {0o755, 0o664}, false: {0o700, 0o600}} {
		to := t.TempDir()
		_, err := Unpack(bytes.NewReader(archive), to, trusted)
		must(t, err)
		for i, name := range []string{"site", "site/page"} {
			info, err := os.Stat(filepath.Join(to, name))
			must(t, err)
			if info.Mode().Perm() != want[i] {
				t.Errorf("trusted is %v: %s has the mode %v, want %v", trusted, name, info.Mode(), want[i])
			}
		}
	}
}

func TestFetchedArchiveKeepsToItsLimits(t *testing.T) {
	nested := func(levels int) *bytes.Buffer {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		for level := range levels {
			must(t, w.WriteHeader(&tar.Header{Name: "d" + strings.Repeat("/d", level), Typeflag: tar.TypeDir, Mode: 0o700}))
		}
		must(t, w.Close())
		return &archive
	}

	for _, c := range []struct {
		levels, maxEntries int
		want               error
	}{{MaxDepth, MaxDepth, nil}, {MaxDepth + 1, MaxEntries, errTooDeep}, {11, 10, ErrTooLarge}} {
		if _, err := unpack(nested(c.levels), t.TempDir(), false, c.maxEntries); !errors.Is(err, c.want) {
			t.Errorf("%d levels with a limit of %d entries: got %v, want %v", c.levels, c.maxEntries, err, c.want)
		}
	}
}

func TestMeasureNamesWhatDoesNotTravel(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, errors.Join(os.MkdirAll("app/tmp", 0o700), os.Chmod("app/tmp", os.ModeSticky|0o700),
		os.WriteFile("app/a", nil, 0o600), os.Link("app/a", "app/b"),
		os.WriteFile("app/su", nil, 0o600), os.Chmod("app/su", os.ModeSetuid|0o700), os.Link("app/su", "outside"),
		os.Symlink("../a", "app/tmp/inside"), os.Symlink("../outside", "app/up"), os.Symlink("/etc", "app/whole"),
		os.WriteFile("app/ping", nil, 0o700)))

	want := map[LostProperty][]string{LosesSpecialModeBits: {"app/su", "app/tmp"}, LosesHardLink: {"app/b"}, LosesLinkTarget: {"app/up", "app/whole"}}
	if unix.Setxattr("app/ping", "security.capability", []byte{3: 2, 19: 0}, 0) == nil { // only root can
		want[LosesCapabilities] = []string{"app/ping"}
	}

	if got, err := Measure([]string{"app"}); err != nil || !reflect.DeepEqual(got.PathsByLoss, want) {
		t.Errorf("got %v, %v", got.PathsByLoss, err)
	}
}
