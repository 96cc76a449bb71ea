//go:build linux

package lab

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
)

// debian13Root returns the directory that debian13.sh has built.
func debian13Root() (string, error) {
	cache, err := os.UserCacheDir()
	root := filepath.Join(cache, "fleet-tests", "debian13")
	if err == nil {
		_, err = os.Stat(root)
	}
	if err != nil {
		return "", fmt.Errorf("there is no Debian 13 system (run: contrib/setup.sh test): %w", err)
	}
	return root, nil
}

// HasDebian13 reports whether HostSpec.Debian13 works. With FLEET_LAB=required, the test fails if it does not.
func HasDebian13(t TB) bool {
	t.Helper()
	_, err := debian13Root()
	if err != nil && os.Getenv(RequiredEnv) == "required" {
		t.Fatalf("the lab is required, and %v", err)
	}
	return err == nil
}

// lowerDir returns the read-only layer of the host's disk.
func (h *Host) lowerDir() (string, error) {
	if h.spec.Debian13 {
		return debian13Root()
	}
	return "/", nil
}

// activateSSHBySocket replaces the lab's unit with Debian's. As on Ubuntu, sshd then starts at the first connection.
func (h *Host) activateSSHBySocket() error {
	units := filepath.Join(h.root(), "etc/systemd/system")
	listen := "[Socket]\nFreeBind=yes\nListenStream=\nListenStream=" + net.JoinHostPort(h.Addr(), "22") + "\n"
	return errors.Join(
		os.Remove(units+"/ssh.service"),
		os.Remove(units+"/multi-user.target.wants/ssh.service"),
		os.Remove(units+"/ssh.socket"),
		h.replace("etc/systemd/system/ssh.socket.d/lab.conf", listen, 0o644),
		os.Symlink("/usr/lib/systemd/system/ssh.socket", units+"/multi-user.target.wants/ssh.socket"),
	)
}
