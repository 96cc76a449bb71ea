// Package volatile finds out from Linux's table of mounts whether the next boot will undo the changes to a directory, and
// which file systems keep their changes on a local disk.
//
// It reports only what it can see: a file system in memory, or an overlay whose upper layer is in memory. The overlay of
// a container has its upper layer outside the container, and counts as persistent. The package changes nothing, and must
// not know what the directory contains.
package volatile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// PersistentTmpfsSource is the source name of a tmpfs whose content something else keeps across boots: mount -t tmpfs
// fleet-lasting DIR.
const PersistentTmpfsSource = "fleet-lasting"

// Reason says why dir will lose its changes at the next boot. It returns "" if nothing shows that.
func Reason(dir string) string {
	mounts, _ := os.ReadFile("/proc/self/mountinfo") // other systems have neither file
	cmdline, _ := os.ReadFile("/proc/cmdline")
	return mountTable{string(mounts), string(cmdline), deviceOf}.whyVolatile(dir)
}

// Remedy says how to make the agent's data directory last.
func Remedy(dir string) string {
	return "keep " + dir + " on a persistent partition: copy it there, bind-mount the copy in /etc/fstab of the read-only system, and reboot"
}

type mountTable struct {
	mountInfo     string // see proc_pid_mountinfo(5)
	kernelCmdline string
	deviceOf      func(path string) string // MAJOR:MINOR, or ""
}

type mount struct{ device, point, fsType, source, options string }

func (t mountTable) whyVolatile(dir string) string {
	m := t.mountOf(dir)
	switch {
	case m.inMemory():
		return dir + " is on an in-memory file system"
	case m.fsType != "overlay":
		return ""
	case t.mountOf(m.upperDir()).inMemory(), m.point == "/" && t.bootsWithRAMOverlay():
		return dir + " is on an overlay that keeps its changes in memory"
	}
	return ""
}

// mountOf returns the zero mount if the path is unknown.
func (t mountTable) mountOf(path string) mount {
	device := t.deviceOf(path)
	for _, m := range t.mounts() {
		if m.device == device {
			return m
		}
	}
	return mount{}
}

func (t mountTable) mounts() (all []mount) {
	for line := range strings.Lines(t.mountInfo) {
		before, after, _ := strings.Cut(line, " - ")
		fields, system := strings.Fields(before), strings.Fields(after)
		if len(fields) >= 5 && len(system) == 3 {
			all = append(all, mount{device: fields[2], point: unescape(fields[4]), fsType: system[0], source: system[1], options: system[2]})
		}
	}
	return all
}

// unescape decodes a path in the table, where the kernel writes a space as \040.
func unescape(path string) string {
	return strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace(path)
}

// bootsWithRAMOverlay knows the initial RAM disks of systemd, Raspberry Pi OS and Ubuntu, which can hide the upper layer.
func (t mountTable) bootsWithRAMOverlay() bool {
	return slices.ContainsFunc(strings.Fields(t.kernelCmdline), func(word string) bool {
		return word == "systemd.volatile=overlay" || word == "boot=overlay" || strings.HasPrefix(word, "overlayroot=tmpfs")
	})
}

func (m mount) inMemory() bool {
	ramDisk := strings.HasPrefix(m.source, "/dev/zram") || strings.HasPrefix(m.source, "/dev/ram")
	ramFS := m.fsType == "tmpfs" || m.fsType == "ramfs" || m.fsType == "rootfs"
	return ramDisk || (ramFS && m.source != PersistentTmpfsSource)
}

// upperDir returns the directory that takes an overlay's changes, or "".
func (m mount) upperDir() string {
	for option := range strings.SplitSeq(m.options, ",") {
		if dir, ok := strings.CutPrefix(option, "upperdir="); ok && filepath.IsAbs(dir) {
			return unescape(dir)
		}
	}
	return ""
}

// deviceOf takes the nearest parent for a path that the account cannot reach.
func deviceOf(path string) string {
	var st unix.Stat_t
	err := unix.Stat(path, &st)
	for errors.Is(err, fs.ErrPermission) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
		err = unix.Stat(path, &st)
	}
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%d:%d", unix.Major(uint64(st.Dev)), unix.Minor(uint64(st.Dev)))
}
