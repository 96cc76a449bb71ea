//go:build linux

package lab

import (
	"os"
	"path/filepath"
)

// unused lists the parts of systemd that no test needs, as patterns below /usr/lib/systemd. They serve hardware, consoles,
// desktops, SysV scripts and the kernel command line. systemd would run each generator at every boot and every reload.
var unused = []string{
	"system-generators/systemd-*setup-generator",
	"system-generators/systemd-debug-generator",
	"system-generators/systemd-getty-generator",
	"system-generators/systemd-gpt-auto-generator",
	"system-generators/systemd-hibernate-resume-generator",
	"system-generators/systemd-rc-local-generator",
	"system-generators/systemd-run-generator",
	"system-generators/systemd-system-update-generator",
	"system-generators/systemd-sysv-generator",
	"user-generators/systemd-xdg-autostart-generator",
	"user-environment-generators/*gpg-agent",
	"user/dirmngr.socket",
	"user/gpg-agent*.socket",
	"system/getty.target",
	"system/systemd-binfmt.service",
	"system/systemd-firstboot.service",
	"system/systemd-modules-load.service",
	"system/systemd-pcrphase*.service",
	"system/systemd-repart.service",
	"system/systemd-update-utmp-runlevel.service",
}

// maskUnused makes the host cheaper to boot and to reload. A Debian 13 host stays as providers ship it.
func (h *Host) maskUnused() error {
	if h.spec.Debian13 {
		return nil
	}

	for _, pattern := range unused {
		dir := filepath.Join(h.root(), "etc/systemd", filepath.Dir(pattern))
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}

		found, _ := filepath.Glob(filepath.Join(h.root(), "usr/lib/systemd", pattern)) // the patterns are valid
		for _, path := range found {
			if err := os.Symlink("/dev/null", filepath.Join(dir, filepath.Base(path))); err != nil && !os.IsExist(err) {
				return err
			}
		}
	}

	return nil
}
