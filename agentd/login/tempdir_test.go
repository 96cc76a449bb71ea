package login

import (
	"crypto/rand"
	"os"
	"strings"
	"testing"
)

// replacementFor returns the directory that EnsureTempDir chooses, which the test must expect to be a new one.
func replacementFor(t *testing.T, name, dir string) string {
	t.Helper()
	got := strings.TrimPrefix(EnsureTempDir(name+"="+dir), name+"=")
	if !strings.Contains(got, "/"+replacementPrefix) {
		t.Fatalf("%s=%s became %q, want a replacement", name, dir, got)
	}
	t.Cleanup(func() { os.Remove(got) })

	if info, err := os.Lstat(got); err != nil || info.Mode() != os.ModeDir|0o700 {
		t.Errorf("%s is not a private directory: %v, %v", got, info, err)
	}
	return got
}

func TestOnlyVolatileTempDirIsReplaced(t *testing.T) {
	existing, err := os.MkdirTemp("/tmp", "login")
	if err != nil {
		t.Fatal(err)
	}
	defer os.Remove(existing)

	gone := "/" + rand.Text()
	for _, kv := range []string{
		"TMPDIR=" + existing, "TMPDIR=/tmp", "TMPDIR=/tmp/", "TMPDIR=", "TMPDIR=tmp" + gone,
		"TMPDIR=/scratch" + gone, "TMPDIR=/tmpfs" + gone, "TMPDIR=/tmp/.." + gone, "CACHE=/tmp" + gone,
	} {
		if got := EnsureTempDir(kv); got != kv {
			t.Errorf("%s became %s", kv, got)
		}
	}

	replacementFor(t, "TMPDIR", "/tmp"+gone+"/1000")
	replacementFor(t, "TMP", "/run/user"+gone+"/tmp")
	if got := replacementFor(t, "TEMP", "/dev/shm"+gone+"/tmp"); isWritable("/dev/shm") && !strings.HasPrefix(got, "/dev/shm/") {
		t.Errorf("got %s, want a directory in /dev/shm", got)
	}
}

func TestDeletedTempDirIsCreatedAgain(t *testing.T) {
	gone := "/tmp/" + rand.Text()
	defer os.Remove(gone)
	got := EnsureTempDir("TMPDIR=" + gone)
	if info, err := os.Lstat(gone); got != "TMPDIR="+gone || err != nil || info.Mode() != os.ModeDir|0o700 {
		t.Errorf("got %s, %v and error %v; want the original as a private directory", got, info, err)
	}
}

func TestLockedReplacementIsOpenedAgain(t *testing.T) {
	gone := "/tmp/" + rand.Text() + "/1000"
	if err := os.Chmod(replacementFor(t, "TMPDIR", gone), 0o600); err != nil {
		t.Fatal(err)
	}
	replacementFor(t, "TMPDIR", gone)
}

func TestReplacementIsReusedAndRestored(t *testing.T) {
	gone := "/tmp/" + rand.Text() + "/1000"
	first := replacementFor(t, "TMPDIR", gone)
	if again := replacementFor(t, "TMP", gone); again != first {
		t.Errorf("got %s and then %s, want one directory", first, again)
	}

	os.Remove(first)
	if afterReboot := replacementFor(t, "TMPDIR", first); afterReboot != first {
		t.Errorf("got %s after a reboot, want %s", afterReboot, first)
	}
}

func TestReplacementNeverFollowsPlantedLink(t *testing.T) {
	gone := "/tmp/" + rand.Text() + "/1000"
	planted := replacementFor(t, "TMPDIR", gone)
	os.Remove(planted)
	if err := os.Symlink(t.TempDir(), planted); err != nil {
		t.Fatal(err)
	}

	first := replacementFor(t, "TMPDIR", gone)
	for _, dir := range []string{gone, planted, first} {
		if got := replacementFor(t, "TMPDIR", dir); got == planted || got != first {
			t.Errorf("%s became %s, want the same directory each time, and not the link", dir, got)
		}
	}
}

func TestUnusableTempDirIsReplaced(t *testing.T) {
	replacementFor(t, "TMPDIR", "/tmp/"+strings.Repeat("x", 300)) // fails for root too, and not with ENOENT
	if os.Geteuid() == 0 {
		return
	}

	locked := "/tmp/" + rand.Text()
	if err := os.Mkdir(locked, 0); err != nil {
		t.Fatal(err)
	}
	defer os.Remove(locked)
	replacementFor(t, "TMPDIR", locked)
	replacementFor(t, "TMPDIR", locked+"/below")
}
