package volatile

import (
	"os"
	"slices"
	"strings"
)

// LocalFileSystems returns the mount points of each writable file system on a local disk. It leaves out network and FUSE file
// systems, and touches none of the mounts. On other systems than Linux, it returns nothing.
func LocalFileSystems() [][]string {
	mounts, _ := os.ReadFile("/proc/self/mountinfo")
	return mountTable{mountInfo: string(mounts)}.localFileSystems()
}

func (t mountTable) localFileSystems() (all [][]string) {
	indexByDevice := map[string]int{}
	for _, m := range t.mounts() {
		if !m.isOnLocalDisk() || slices.Contains(strings.Split(m.options, ","), "ro") {
			continue
		}

		i, known := indexByDevice[m.device]
		if !known {
			i = len(all)
			indexByDevice[m.device] = i
			all = append(all, nil)
		}
		all[i] = append(all[i], m.point)
	}
	return all
}

func (m mount) isOnLocalDisk() bool {
	switch m.fsType {
	case "btrfs", "bcachefs", "zfs", "ubifs", "jffs2": // they can have an anonymous device number
		return true
	case "overlay": // the upper layers of other overlays, such as those of containers, are on file systems in this table
		return m.point == "/"
	}
	return !strings.HasPrefix(m.device, "0:") && !strings.HasPrefix(m.fsType, "fuse")
}
