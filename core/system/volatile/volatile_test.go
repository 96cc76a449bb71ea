package volatile

import "testing"

const overlay = "30 1 0:40 / / rw shared:1 - overlay root rw,lowerdir=/ro,upperdir=/the\\040rw/u,workdir=/rw/w\n"

func devices(path string) string {
	return map[string]string{"/data": "0:40", "/the rw/u": "0:41"}[path]
}

func TestReason(t *testing.T) {
	for _, c := range []struct {
		name, mounts, cmdline string
		forgets               bool
	}{
		{"disk", "30 1 0:40 / / rw - ext4 /dev/sda1 rw\n", "boot=overlay", false},
		{"tmpfs", "30 1 0:40 / /data rw - tmpfs none rw\n", "", true},
		{"tmpfs that is saved", "30 1 0:40 / /data rw - tmpfs fleet-lasting rw\n", "", false},
		{"overlay in tmpfs", overlay + "31 30 0:41 / /rw rw - tmpfs none rw\n", "", true},
		{"overlay in zram", overlay + "31 30 0:41 / /rw rw - ext4 /dev/zram0 rw\n", "", true},
		{"overlay on a disk", overlay + "31 30 0:41 / /rw rw - ext4 /dev/sda2 rw\n", "", false},
		{"container", overlay, "quiet", false},
		{"hidden upper layer", overlay, "quiet systemd.volatile=overlay\n", true},
		{"no table", "", "", false},
	} {
		if got := (mountTable{c.mounts, c.cmdline, devices}).whyVolatile("/data"); (got != "") != c.forgets {
			t.Errorf("%s: the reason is %q", c.name, got)
		}
	}
}

func FuzzReason(f *testing.F) {
	f.Add(overlay)
	f.Add("1 1 0:40 - - \n - ")
	f.Fuzz(func(t *testing.T, mounts string) {
		if got := (mountTable{mounts, "", devices}).whyVolatile("/unknown"); got != "" {
			t.Errorf("a directory without a device has the reason %q", got)
		}
	})
}
