package facts

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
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

// needsReboot reports whether a package has asked for a reboot, as on Ubuntu and SUSE, has installed a newer kernel, as
// on Debian and RHEL, or has removed the running one, as on Arch and Alpine. A container has no kernel of its own, and
// usually no modules.
func needsReboot(root, release string) bool {
	exists := func(path ...string) bool {
		_, err := os.Stat(filepath.Join(root, filepath.Join(path...)))
		return err == nil
	}
	if exists("run/reboot-required") || exists("run/reboot-needed") {
		return true
	}
	installed, _ := listFiles(filepath.Join(root, "lib/modules"))
	if !exists("lib/modules", release) {
		return len(installed) > 0
	}
	return slices.ContainsFunc(installed, func(other string) bool {
		// A removed kernel can leave its modules behind.
		return isNewerKernel(other, release) && (exists("boot", "vmlinuz-"+other) || exists("lib/modules", other, "vmlinuz"))
	})
}

// isNewerKernel reports whether a release is a later version of the same flavour as another one.
func isNewerKernel(release, than string) bool {
	version, flavour := splitRelease(release)
	otherVersion, otherFlavour := splitRelease(than)
	return flavour == otherFlavour && slices.Compare(version, otherVersion) > 0
}

// splitRelease returns the numbers before the first letter, and all letters: 6, 1, 0, 18 and "rtamd" for
// 6.1.0-18-rt-amd64.
func splitRelease(release string) (version []int, flavour string) {
	isLetter := func(c rune) bool { return c >= 'a' && c <= 'z' }
	end := strings.IndexFunc(release+"z", isLetter)
	for _, digits := range strings.FieldsFunc(release[:end], func(c rune) bool { return c < '0' || c > '9' }) {
		n, _ := strconv.Atoi(digits) // too many digits give the highest number
		version = append(version, n)
	}
	return version, strings.Join(strings.FieldsFunc(release, func(c rune) bool { return !isLetter(c) }), "")
}
