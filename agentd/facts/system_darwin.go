package facts

import (
	"time"

	"golang.org/x/sys/unix"
)

func distribution() (name, version string) {
	version, _ = unix.Sysctl("kern.osproductversion")
	return "macos", version
}

func bootTime() time.Time {
	at, err := unix.SysctlTimeval("kern.boottime")
	if err != nil {
		return time.Time{}
	}
	return time.Unix(at.Unix())
}

// rebootDueFact returns "", because macOS does not say whether a reboot is due.
func rebootDueFact(string) string { return "" }
