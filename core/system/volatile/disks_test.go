package volatile

import (
	"fmt"
	"testing"
)

func TestLocalFileSystems(t *testing.T) {
	const table = `1 0 0:30 / / rw - overlay overlay rw,upperdir=/u
2 1 8:1 / /srv/my\040till rw - ext4 /dev/sda1 rw,errors=remount-ro
3 1 8:1 /www /var/www ro - ext4 /dev/sda1 rw
4 1 0:31 / /home rw - btrfs /dev/sdb rw
5 1 0:32 / /mnt/share rw - nfs4 server:/ rw
6 1 0:33 / /mnt/remote rw - fuse.sshfs host: rw
7 1 8:17 / /mnt/stick rw - fuseblk /dev/sdc1 rw
8 1 7:0 / /snap/core ro - squashfs /dev/loop0 ro
9 1 0:34 / /run rw - tmpfs tmpfs rw
10 1 0:35 / /var/lib/docker/merged rw - overlay overlay rw,upperdir=/var/lib/docker/diff
11 1 0:36 / /net rw - autofs systemd-1 rw
`
	got := fmt.Sprintf("%q", mountTable{mountInfo: table}.localFileSystems())
	if want := `[["/"] ["/srv/my till" "/var/www"] ["/home"]]`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
