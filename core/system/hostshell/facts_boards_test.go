package hostshell

import (
	"testing"
	"time"
)

func factsOf(t *testing.T, hardware, more string) *Facts {
	t.Helper()
	f, err := parseFacts("names=Linux pi "+hardware+"\nid=uid=1000(pi) gid=1000(pi)\nhome=/home/pi\n"+more, time.Now(), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestArmPlatformFollowsUserland(t *testing.T) { // R3
	for _, c := range []struct{ hardware, more, want string }{
		{"armv5tel", "", ""},
		{"armv6l", "", "arm"},
		{"armv7l", "", "arm"},
		{"armv8l", "", "arm"},
		{"aarch64", "elfclass=   1\n", "arm"},
		{"aarch64", "elfclass=   2\n", "arm64"},
		{"aarch64", "elfclass=\n", "arm64"},
	} {
		if got := factsOf(t, c.hardware, c.more).GOARCH; got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestFileSystemWithoutInodesIsNotFull(t *testing.T) {
	for line, want := range map[string]int64{
		"/dev/sda2       0      0      0   0% /home": -1, // busybox on btrfs
		"/dev/sda2       0      0      0    - /home": -1, // GNU on btrfs
		"/dev/sda2    1000   1000      0 100% /home": 0,
		"/dev/sda2    1000      0   1000   0% /home": 1000,

		"/dev/disk3s5 965595304 400 900 44% 1234 4800000 0% /System/Volumes/Data": 4800000, // macOS
		"/dev/disk3s5 965595304 400 900 44% 1234       0 100% /Volumes/Full":      0,
		"//dana@nas/a 965595304 400 900 44%    0       0    - /Volumes/a":         -1,
	} {
		if got := factsOf(t, "x86_64", "inodes=Filesystem Inodes Used Available Capacity Mounted on\n"+line+"\n").FreeInodes; got != want {
			t.Errorf("%s: got %d free inodes, want %d", line, got, want)
		}
	}
}

func TestHostNameCanHaveSpaces(t *testing.T) {
	for _, name := range []string{"pi", "Dana's Mac mini", "two  spaces", ""} {
		f, err := parseFacts("names=Linux "+name+" x86_64\nid=uid=1000(pi)\nhome=/home/pi\n", time.Now(), time.Now())
		if err != nil || f.HostName != name || f.GOOS != "linux" || f.GOARCH != "amd64" {
			t.Errorf("%q: got %+v, %v", name, f, err)
		}
	}
}
