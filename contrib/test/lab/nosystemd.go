//go:build linux

package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// initPath is the path of busybox on a host without systemd, relative to the root directory.
// nspawn runs `busybox init`. The file must be called busybox, because only then does
// busybox read the name of the applet from its first argument.
const initPath = "usr/lib/fleetlab/busybox"

// writeInit makes busybox the host's init and removes the programs of systemd.
func (h *Host) writeInit() error {
	busybox, err := findTool("busybox")
	if err != nil {
		return fmt.Errorf("%w (package busybox-static)", err)
	}

	data, err := os.ReadFile(busybox)
	if err != nil {
		return err
	}

	if err := h.replace(initPath, string(data), 0o755); err != nil {
		return err
	}

	sshd, err := findTool("sshd")
	if err != nil {
		return err
	}

	rc := "#!/bin/sh\nmkdir -p /run/sshd /run/lock\nchmod 755 /run/sshd\n"
	if err := h.replace("etc/fleetlab-rc", rc, 0o755); err != nil {
		return err
	}

	if err := h.replace("etc/inittab", "::sysinit:/etc/fleetlab-rc\n::respawn:"+sshd+" -D -e\n", 0o644); err != nil {
		return err
	}

	for _, name := range []string{"systemctl", "loginctl", "journalctl", "systemd-run", "busctl"} {
		for _, dir := range []string{"bin", "usr/bin"} {
			if err := os.Remove(filepath.Join(h.root(), dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
	}

	return nil
}
