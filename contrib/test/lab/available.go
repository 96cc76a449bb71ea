//go:build linux

package lab

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"fleet.example/fleet/contrib/test/tier"
)

// RequiredEnv is the name of an environment variable. If its value is "required" and the lab
// cannot run, a test that needs the lab fails instead of being skipped.
const RequiredEnv = "FLEET_LAB"

// TB has the methods of testing.TB that Need uses.
type TB interface {
	Helper()
	Skipf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// Need leaves the test to make test-all. It skips the test and gives the reason if the lab cannot run. With
// FLEET_LAB=required, the test fails instead.
func Need(t TB) {
	t.Helper()
	if !tier.Integration {
		t.Skipf(tier.Reason)
	}
	skipOrFail(t, Available())
}

// skipOrFail ends the test if err names something that the lab is missing.
func skipOrFail(t TB, err error) {
	t.Helper()
	switch {
	case err == nil:
	case os.Getenv(RequiredEnv) == "required":
		t.Fatalf("the lab is required and cannot run: %v", err)
	default:
		t.Skipf("the lab cannot run: %v", err)
	}
}

// tools maps each program that the lab runs to its Debian package.
var tools = [...]struct{ name, pkg string }{
	{"systemd-nspawn", "systemd-container"},
	{"sshd", "openssh-server"},
	{"ssh-keygen", "openssh-client"},
	{"ip", "iproute2"},
	{"nft", "nftables"},
	{"nsenter", "util-linux"},
	{"unshare", "util-linux"},
	{"setpriv", "util-linux"},
	{"flock", "util-linux"},
}

// Available returns nil if a lab can run here. Otherwise the error lists everything that is
// missing.
func Available() error {
	var why []string
	if os.Geteuid() != 0 {
		why = append(why, "not root")
	}

	if data, err := os.ReadFile("/proc/filesystems"); err != nil || !hasWord(string(data), "overlay") {
		why = append(why, "the kernel has no overlay file system (try: modprobe overlay)")
	}

	for _, tool := range tools {
		if _, err := findTool(tool.name); err != nil {
			why = append(why, fmt.Sprintf("no %s (package %s)", tool.name, tool.pkg))
		}
	}

	if mounts, err := cgroupMounts(); err != nil || len(mounts) == 0 {
		why = append(why, "no cgroup hierarchy is mounted")
	}
	if len(why) == 0 {
		return nil
	}

	return errors.New(strings.Join(why, "; "))
}

func hasWord(text, word string) bool {
	for _, w := range strings.Fields(text) {
		if w == word {
			return true
		}
	}
	return false
}

// findTool searches for a program in PATH, and in the system directories that PATH often lacks.
func findTool(name string) (string, error) {
	if path, err := exec.LookPath(name); err == nil {
		return path, nil
	}
	for _, dir := range []string{"/usr/sbin/", "/sbin/", "/usr/local/sbin/"} {
		if path, err := exec.LookPath(dir + name); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("cannot find %s", name)
}
