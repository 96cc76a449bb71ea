package hostshutdown

import "testing"

func TestOnlyRuleWithoutPasswordAllowsReboot(t *testing.T) {
	for rules, want := range map[string]bool{
		"    (root) NOPASSWD: /sbin/reboot":                                 true,
		"    (root) NOPASSWD: /usr/bin/apt-get,\n        /usr/sbin/reboot":  true,
		"    (root) /sbin/reboot\n    (root) NOPASSWD: /usr/bin/apt-get":    false,
		"    (root) NOPASSWD: /usr/bin/apt-get\n    (root) /sbin/reboot":    false,
		"    (root) NOPASSWD: /usr/bin/apt-get, PASSWD: /usr/sbin/reboot\n": false,
	} {
		if sudoAllowsWithoutPassword(rules, "reboot") != want {
			t.Errorf("%q: want %t", rules, want)
		}
	}
}
