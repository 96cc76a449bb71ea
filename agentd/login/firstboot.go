package login

import (
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// loginDefsFile has the umask of a login, as login.defs(5) describes.
const loginDefsFile = "/etc/login.defs"

// hasFirstBootUmask reports whether a stored login has the umask of the first-boot service of release 4181a42f, which no
// person has chosen. That service runs as root, and its agentd stores no SHELL. Every other way stores one, except for
// agentd enroll up to that release, so root's own umask 077 in such an enrollment is taken for the service's too.
func hasFirstBootUmask(l *wire.SSHLoginEnv, uid int) bool {
	hasShell := slices.ContainsFunc(l.Env, func(kv wire.Bytes) bool { return strings.HasPrefix(string(kv), "SHELL=") })
	return uid == 0 && l.Umask == 0o077 && !hasShell
}

// defaultUmask returns the value of UMASK in the text of loginDefsFile, or 022.
func defaultUmask(defs string) int {
	umask := 0o022
	for line := range strings.Lines(defs) {
		fields := strings.Fields(line)
		if len(fields) < 2 || fields[0] != "UMASK" {
			continue
		}
		if value, err := strconv.ParseUint(fields[1], 8, 9); err == nil {
			umask = int(value)
		}
	}
	return umask
}
