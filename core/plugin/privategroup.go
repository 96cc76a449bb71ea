package plugin

import (
	"os"
	"strconv"
	"strings"
)

// The IDs of macOS's groups of administrators.
const (
	macWheel = 0
	macAdmin = 80
)

// isMacAdminGroup reports whether all members of a group can become root. That is known only on macOS, where Homebrew
// makes its directories writable for the group admin.
func isMacAdminGroup(goos string, gid uint32) bool {
	return goos == "darwin" && (gid == macWheel || gid == macAdmin)
}

// isUserPrivateGroup reports whether the account is the only member of a group. Many systems give each account its own
// group and the umask 002, which makes files group-writable without exposing them to other accounts. Groups that
// are missing from /etc/group, such as LDAP groups, are never considered private.
func isUserPrivateGroup(gid uint32) bool {
	passwd, err := os.ReadFile("/etc/passwd")
	if err != nil {
		return false
	}
	group, err := os.ReadFile("/etc/group")
	if err != nil {
		return false
	}
	return isOnlyGroupMember(string(passwd), string(group), uint32(os.Geteuid()), gid)
}

// isOnlyGroupMember reports whether the account uid is the only member of the group gid. `passwd` and `group` are the
// contents of /etc/passwd and /etc/group.
func isOnlyGroupMember(passwd, group string, uid, gid uint32) bool {
	want := strconv.FormatUint(uint64(gid), 10)
	me := ""
	for line := range strings.Lines(passwd) {
		f := strings.Split(strings.TrimSpace(line), ":")
		if len(f) < 7 || f[3] != want {
			continue
		}
		if f[2] != strconv.FormatUint(uint64(uid), 10) {
			return false // the group is also the primary group of another account
		}
		me = f[0]
	}

	if me == "" {
		return false
	}

	known := false
	for line := range strings.Lines(group) {
		f := strings.Split(strings.TrimSpace(line), ":")
		if len(f) < 4 || f[2] != want {
			continue
		}
		known = true
		for member := range strings.SplitSeq(f[3], ",") {
			if member != "" && member != me {
				return false
			}
		}
	}

	return known
}
