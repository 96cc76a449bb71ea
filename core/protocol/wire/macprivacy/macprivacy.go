// Package macprivacy names the privacy setting of macOS that can be behind an error. macOS reports a missing permission
// with an ordinary error number, which points to another cause.
//
// The package must know nothing about who has failed, or how an error is shown.
package macprivacy

import (
	"errors"
	"strings"
	"syscall"
)

// LocalNetworkHint returns a hint for an error from connecting on the system goos, or "". It compares text, because an
// error from a plugin has no error number. See Apple's technical note TN3179.
func LocalNetworkHint(goos string, err error) string {
	if goos != "darwin" || !strings.Contains(err.Error(), syscall.EHOSTUNREACH.Error()) {
		return ""
	}
	return "macOS also reports this if the program may not use the local network; allow it in System Settings > Privacy & Security > Local Network, " +
		"or for an agent, install it with --scope system, which is exempt"
}

// FullDiskAccessHint returns a hint for an error from using the file at path on the system goos, or "". The path may be
// relative. A protected folder gives EPERM, while file modes give EACCES.
func FullDiskAccessHint(goos string, err error, path string) string {
	if goos != "darwin" || !errors.Is(err, syscall.EPERM) {
		return ""
	}
	for name := range strings.SplitSeq(path, "/") {
		switch strings.ToLower(name) {
		case "desktop", "documents", "downloads", "library", "pictures", "volumes":
			return "macOS protects this folder; allow the program (agentd on a machine) in System Settings > Privacy & Security > Full Disk Access"
		}
	}
	return ""
}
