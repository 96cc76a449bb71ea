//go:build linux

package lab

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"
)

// searchedDirs are the system-wide directories in which fleet looks for programs, plugins and settings.
var searchedDirs = []string{"/etc/fleet", "/usr/lib/fleet", "/usr/libexec/fleet"}

// installedPatterns match the other files of an installed fleet, plane or agent.
var installedPatterns = []string{
	"/var/lib/fleet", "/var/lib/fleet-agent", "/var/log/fleet", "/usr/local/lib/fleet", "/usr/lib/systemd/system/planed.service",
	"/usr/bin/fleet", "/usr/bin/fleet-*", "/usr/bin/planed", "/usr/local/bin/fleet", "/usr/local/bin/fleet-*", "/usr/local/bin/planed",
}

// hideInstalledOnDisk keeps a fleet that is installed on this computer from appearing on a host. upper is the upper
// layer of the host's overlay, in which a character device with number 0 hides a file or directory of the lower layer.
func hideInstalledOnDisk(upper string) error {
	for _, pattern := range slices.Concat(searchedDirs, installedPatterns) {
		paths, err := filepath.Glob(pattern)
		if err != nil {
			return err
		}

		for _, path := range paths {
			if err := os.MkdirAll(upper+filepath.Dir(path), 0o755); err != nil {
				return fmt.Errorf("cannot hide %s: %w", path, err)
			}
			if err := unix.Mknod(upper+path, unix.S_IFCHR, 0); err != nil {
				return fmt.Errorf("cannot hide %s: %w", path, err)
			}
		}
	}

	return nil
}

// HideInstalled keeps the programs that this process starts from finding a fleet that is installed on this computer.
// If there is one, HideInstalled does not return: it starts this program again, in a mount namespace in which the
// installed directories are empty. Call it from TestMain, as root.
func HideInstalled() error {
	installed := slices.DeleteFunc(slices.Clone(searchedDirs), func(dir string) bool {
		entries, _ := os.ReadDir(dir) // the directory is usually missing
		return len(entries) == 0
	})
	if len(installed) == 0 {
		return nil
	}

	self, err := os.Executable()
	if err != nil {
		return err
	}

	runtime.LockOSThread() // the namespace belongs to this thread until the exec
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("cannot create a mount namespace: %w", err)
	}

	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return fmt.Errorf("cannot keep mounts in their namespace: %w", err)
	}

	for _, dir := range installed {
		if err := unix.Mount("fleetlab", dir, "tmpfs", unix.MS_RDONLY, "mode=0755"); err != nil {
			return fmt.Errorf("cannot hide %s: %w", dir, err)
		}
	}

	return unix.Exec(self, os.Args, os.Environ())
}
