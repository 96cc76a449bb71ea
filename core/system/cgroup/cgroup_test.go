package cgroup

import (
	"strings"
	"testing"
)

func TestOnlyCgroupOfServiceIsUsed(t *testing.T) {
	for membership, want := range map[string]string{
		"0::/system.slice/a.service\n":                         "/system.slice/a.service",
		"1:name=systemd:/b.service\n0::/x.slice/a.service\n":   "/x.slice/a.service",
		"1:name=systemd:/system.slice/a.service\n":             "",
		"0::/user.slice/user-1000.slice/session-4.scope\n":     "",
		"0::/../../outside-of-the-namespace.slice/a.service\n": "",
	} {
		if got := servicePath(membership); got != want {
			t.Errorf("%q: got %q, want %q", membership, got, want)
		}
	}
}

func FuzzServicePath(f *testing.F) {
	f.Add("0::/a/../b.service\n0::/a.service")
	f.Fuzz(func(t *testing.T, membership string) {
		if path := servicePath(membership); strings.Contains(path, "/../") || strings.Contains(path, "\n") {
			t.Errorf("got %q", path)
		}
	})
}
