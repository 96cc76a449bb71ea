package hostshutdown

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// packageLocks are the files that package managers lock while they change the system. A reboot at that time leaves packages
// half installed, and dpkg takes no inhibitor lock.
var packageLocks = []struct{ manager, file string }{
	{"dpkg", "var/lib/dpkg/lock-frontend"},
	{"dpkg", "var/lib/dpkg/lock"},
	{"rpm", "var/lib/rpm/.rpm.lock"},
	{"rpm", "usr/lib/sysimage/rpm/.rpm.lock"},
}

// packageLockHolders names the processes that have locked a package database. It reads proc_locks(5), because only root can
// open the files.
func (s system) packageLockHolders() (holders []string) {
	locks, _ := os.ReadFile(filepath.Join(s.fsRoot, "proc/locks")) // other systems have no such file
	for _, lock := range packageLocks {
		var st unix.Stat_t
		if unix.Stat(filepath.Join(s.fsRoot, lock.file), &st) != nil {
			continue
		}

		id := fmt.Sprintf(":%d", st.Ino)
		if major := unix.Major(uint64(st.Dev)); major != 0 { // for btrfs and overlays, the list has another device
			id = fmt.Sprintf("%02x:%02x%s", major, unix.Minor(uint64(st.Dev)), id)
		}

		for line := range strings.Lines(string(locks)) {
			if f := strings.Fields(line); len(f) > 5 && f[3] == "WRITE" && strings.HasSuffix(f[5], id) {
				holders = append(holders, fmt.Sprintf("%s (process %s)", lock.manager, f[4]))
			}
		}
	}

	return slices.Compact(holders)
}
