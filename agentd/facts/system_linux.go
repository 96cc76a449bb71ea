package facts

import (
	"cmp"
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

// initStartTime returns when the first process started, because the boot of a container does not start a kernel.
func initStartTime() time.Time {
	const startField, tick = 19, 10 * time.Millisecond // see proc_pid_stat(5); the field counts from the one after the name
	stat, _ := readSmallFile("/proc/1/stat")
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	if len(fields) <= startField {
		return bootTime()
	}
	ticks, _ := strconv.ParseInt(fields[startField], 10, 64)
	return bootTime().Add(time.Duration(ticks) * tick)
}

func rebootDueFact(release string) string {
	if needsReboot("/", release, initStartTime()) {
		return "yes"
	}
	return "no"
}

// needsReboot reports whether a package has asked for a reboot, as on Ubuntu and SUSE, has installed a newer kernel, as
// on Debian and RHEL, or has removed the running one, as on Arch and Alpine. Kernels count only if they have changed
// since the system started. Otherwise a reboot has already ignored them, as in a container or with a pinned kernel.
func needsReboot(root, release string, started time.Time) bool {
	exists := func(path ...string) bool {
		_, err := os.Stat(filepath.Join(root, filepath.Join(path...)))
		return err == nil
	}
	if exists("run/reboot-required") || exists("run/reboot-needed") {
		return true
	}

	modules := filepath.Join(root, "lib/modules")
	if !changedSince(modules, started) {
		return false
	}

	installed, _ := listFiles(modules)
	if !exists("lib/modules", release) {
		return len(installed) > 0
	}

	return slices.ContainsFunc(installed, func(other string) bool {
		if !isNewerKernel(other, release) {
			return false
		}
		// A removed kernel can leave its modules behind.
		return exists("boot", "vmlinuz-"+other) || exists("lib/modules", other, "vmlinuz")
	})
}

// changedSince uses the time of the inode, because package managers set the other one. A time in the future is from an
// earlier boot, whose clock was ahead of this one.
func changedSince(path string, since time.Time) bool {
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil {
		return false
	}
	changed := time.Unix(st.Ctim.Unix())
	return changed.After(since) && !changed.After(time.Now())
}

// isNewerKernel reports whether a release is a later version of the same flavour as another one.
func isNewerKernel(release, than string) bool {
	a, b := parseKernel(release), parseKernel(than)
	return a.flavour == b.flavour && cmp.Or(slices.Compare(a.version, b.version), slices.Compare(a.distroBuild, b.distroBuild)) > 0
}

// kernelVersion has the parts of a release such as 5.14.0-503.el9_5.0.1.x86_64+rt.
type kernelVersion struct {
	version     []int  // the numbers before the first letter: 5, 14, 0, 503
	distroBuild []int  // the numbers after the distribution's tag: 9, 5, 0, 1
	flavour     string // the other letters: xrt
}

func parseKernel(release string) (k kernelVersion) {
	isLetter := func(c rune) bool { return c >= 'a' && c <= 'z' }
	end := strings.IndexFunc(release+"z", isLetter)
	k.version = numbersIn(release[:end])

	rest := release[end:]
	for _, tag := range []string{"el", "fc", "amzn", "deb", "bpo"} {
		if after, found := strings.CutPrefix(rest, tag); found {
			rest = strings.TrimLeft(after, "0123456789._+")
			k.distroBuild = numbersIn(strings.TrimSuffix(after, rest))
			break
		}
	}

	k.flavour = strings.Join(strings.FieldsFunc(rest, func(c rune) bool { return !isLetter(c) }), "")
	return k
}

func numbersIn(text string) (numbers []int) {
	for _, digits := range strings.FieldsFunc(text, func(c rune) bool { return c < '0' || c > '9' }) {
		n, _ := strconv.Atoi(digits) // too many digits give the highest number
		numbers = append(numbers, n)
	}
	return numbers
}
