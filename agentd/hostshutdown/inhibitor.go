package hostshutdown

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// maxNamedInhibitors is how many holders DescribeInhibitors names.
const maxNamedInhibitors = 5

// DescribeInhibitors names the programs that block a shutdown with an inhibitor lock of logind or with the lock of a package
// database, or returns "" if there are none. The text has no control characters. A lock that only delays does not count, because logind itself waits for it.
func DescribeInhibitors() string { return thisSystem().describeInhibitors() }

// inhibitorLockPattern matches one lock as busctl prints it: what, who, why, mode, UID and PID. See org.freedesktop.login1(5).
// Older versions of busctl cannot print JSON.
const inhibitorLockPattern = `"([a-z:-]*)" "((?:[^"\\]|\\.)*)" "((?:[^"\\]|\\.)*)" "([a-z-]*)" \d+ (\d{1,10})`

func (s system) describeInhibitors() string {
	list := s.commandOutput("busctl", "--auto-start=no", "call", "org.freedesktop.login1", "/org/freedesktop/login1",
		"org.freedesktop.login1.Manager", "ListInhibitors")
	holders := s.packageLockHolders()
	for _, lock := range regexp.MustCompile(inhibitorLockPattern).FindAllStringSubmatch(list, -1) {
		what, who, why, mode, pid := lock[1], lock[2], lock[3], lock[4], lock[5]
		blocks := mode == "block" || mode == "block-weak"
		if blocks && slices.Contains(strings.Split(what, ":"), "shutdown") {
			holders = append(holders, fmt.Sprintf("%.100q (process %s, %.200q)", unescape(who), pid, unescape(why)))
		}
	}

	slices.Sort(holders)
	if more := len(holders) - maxNamedInhibitors; more > 0 {
		holders = append(holders[:maxNamedInhibitors], fmt.Sprintf("and %d more", more))
	}

	return strings.Join(holders, ", ")
}

// unescape undoes the C escapes of busctl, which differ from Go's only for the apostrophe.
func unescape(text string) string {
	plain, err := strconv.Unquote(`"` + strings.ReplaceAll(text, `\'`, `'`) + `"`)
	if err != nil {
		return text
	}
	return plain
}
