package filecopy

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestGeneratedFilesArriveWithTheirContent(t *testing.T) {
	for _, c := range []struct{ from, file string }{
		{"/proc/version", ""},
		{"/sys/class/net/lo/address", ""},
		{"/proc/sys/kernel/random", "/boot_id"},
	} {
		t.Run(c.from, func(t *testing.T) {
			want, err := os.ReadFile(c.from + c.file)
			if err != nil {
				t.Skip(err)
			}
			to := t.TempDir() + "/to"
			t.Cleanup(func() { os.Chmod(to, 0o700) }) // the copy of a read-only directory is read-only too
			o := attempt{from: c.from, to: to}.run(t)
			if got, _ := os.ReadFile(to + c.file); string(got) != string(want) {
				t.Errorf("got %q, want %q: %+v", got, want, o)
			}
		})
	}
}

func TestMountedFileNeedsInPlace(t *testing.T) {
	dir := t.TempDir()
	write(t, dir+"/from", "new", 0o600)
	write(t, dir+"/source", "old content", 0o600)
	write(t, dir+"/to", "", 0o600)
	if err := unix.Mount(dir+"/source", dir+"/to", "", unix.MS_BIND, ""); err != nil {
		t.Skipf("no mounts here: %v", err)
	}
	t.Cleanup(func() { unix.Unmount(dir+"/to", unix.MNT_DETACH) })

	o := attempt{from: dir + "/from", to: dir + "/to"}.run(t)
	if len(o.problems) != 1 || !strings.Contains(o.problems[0].Message, "--in-place") {
		t.Errorf(`run: got %+v, want 1 entry in o.problems and o.problems[0].Message containing "--in-place"`, o)
	}

	o = attempt{from: dir + "/from", to: dir + "/to", inPlace: true}.run(t)
	if got, _ := os.ReadFile(dir + "/source"); string(got) != "new" {
		t.Errorf(`os.ReadFile(dir + "/source"): got %q, %+v; want "new"`, got, o)
	}
}
