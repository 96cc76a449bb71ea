// Package clipath computes where fleet's helper programs and sockets are on a user's workstation.
//
// The launcher links this package and starts with every command, so the package must not import fmt, net or
// crypto. It creates no files.
package clipath

import (
	"os"
	"path"
	"slices"
	"strconv"
	"syscall"
)

// SystemRoot is the prefix of the system-wide paths at which fleet looks for programs, plugins and settings. It is
// empty except in tests, which must not find what is installed on the computer (see contrib/test/programs).
var SystemRoot string

// HelperSearchDirs returns the directories to search for fleet's helper programs and artifacts, in order. The search
// starts beside exe, the running executable. If exe is in PREFIX/bin, PREFIX/lib/fleet comes next.
func HelperSearchDirs(exe string) []string {
	own := path.Dir(resolveSymlinks(exe))
	dirs := []string{own}
	if path.Base(own) == "bin" {
		dirs = append(dirs, path.Join(own, "../lib/fleet"))
	}
	for _, dir := range []string{SystemRoot + "/usr/lib/fleet", SystemRoot + "/usr/libexec/fleet"} {
		if !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// FindHelperProgram looks for one of fleet's helper programs in HelperSearchDirs. If the program is missing, "searched" lists the
// directories for use in an error message.
func FindHelperProgram(exe, name string) (program string, found bool, searched string) {
	for i, dir := range HelperSearchDirs(exe) {
		if program = path.Join(dir, name); ModTimeBuildID(program) != 0 {
			return program, true, ""
		}
		if i > 0 {
			searched += ", "
		}
		searched += dir
	}
	return "", false, searched
}

// ModTimeBuildID returns a number that identifies the build of a program: the time at which its file was
// last modified, in Unix nanoseconds. ModTimeBuildID returns 0 if the program does not exist.
func ModTimeBuildID(program string) int64 {
	st, err := os.Stat(program)
	if err != nil || !st.Mode().IsRegular() || st.Mode().Perm()&0o111 == 0 {
		return 0
	}
	return st.ModTime().UnixNano()
}

// MuxSocket returns the shared fleet-host's socket path. dir is the person's directory for sockets, and
// program is the path of fleet-host. The name contains a digest of the settings that fleet-host depends
// on, so commands with different settings use a different fleet-host.
func MuxSocket(getenv func(string) string, dir, program string) string {
	sum := digest(getenv("HOME"), getenv("XDG_STATE_HOME"), getenv("XDG_DATA_HOME"), getenv("XDG_CONFIG_HOME"), getenv("FLEET_PLUGIN_DIR"), program)
	return path.Join(dir, "mux-"+sum+".sock")
}

// digest returns the FNV-1a hash of some values, in hexadecimal.
func digest(values ...string) string {
	sum := uint64(14695981039346656037)
	for _, s := range values {
		for i := range len(s) {
			sum = (sum ^ uint64(s[i])) * 1099511628211
		}
		sum *= 1099511628211 // hashes a zero byte, which separates the values
	}
	return strconv.FormatUint(sum, 16)
}

// SocketDir returns the directory for the person's sockets. In order of preference, that is $XDG_RUNTIME_DIR/fleet,
// /run/user/UID/fleet or /tmp/fleet-UID. Package localstate creates and checks the directory.
func SocketDir(getenv func(string) string, uid int) string {
	id := strconv.Itoa(uid)
	for _, base := range []string{getenv("XDG_RUNTIME_DIR"), "/run/user/" + id} {
		if path.IsAbs(base) && IsPrivateDir(base, uid) {
			return path.Join(base, "fleet")
		}
	}
	return "/tmp/fleet-" + id
}

// IsPrivateDir reports whether dir is a directory that belongs to uid and that nobody else can enter.
func IsPrivateDir(dir string, uid int) bool {
	st, err := os.Lstat(dir)
	if err != nil || !st.IsDir() || st.Mode().Perm()&0o077 != 0 {
		return false
	}
	sys, ok := st.Sys().(*syscall.Stat_t)
	return ok && int(sys.Uid) == uid
}
