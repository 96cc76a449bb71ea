package facts

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

func distribution() (name, version string) {
	text, err := readSmallFile("/etc/os-release")
	if err != nil {
		text, _ = readSmallFile("/usr/lib/os-release")
	}
	return osReleaseValue(text, "ID"), osReleaseValue(text, "VERSION_ID")
}

// osReleaseValue returns a value from os-release(5). It serves the keys whose values need no escapes.
func osReleaseValue(text, key string) (value string) {
	for line := range strings.Lines(text) {
		if rest, found := strings.CutPrefix(strings.TrimSpace(line), key+"="); found {
			value = strings.Trim(rest, `"'`)
		}
	}
	return value
}

func bootTime() time.Time {
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil {
		return time.Time{}
	}
	return time.Now().Add(-time.Duration(info.Uptime) * time.Second)
}

func rebootDue(release string) string {
	if needsReboot("/", release) {
		return "yes"
	}
	return "no"
}

// needsReboot reports whether a package has asked for a reboot, as on Debian and SUSE, or has removed the running
// kernel, as on Arch and Alpine. A container has no kernel of its own, and usually no modules.
func needsReboot(root, release string) bool {
	exists := func(path ...string) bool {
		_, err := os.Stat(filepath.Join(root, filepath.Join(path...)))
		return err == nil
	}
	if exists("run/reboot-required") || exists("run/reboot-needed") {
		return true
	}
	if exists("lib/modules", release) {
		return false
	}
	others, _ := listFiles(filepath.Join(root, "lib/modules"))
	return len(others) > 0
}
