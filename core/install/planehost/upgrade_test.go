package planehost

import (
	"cmp"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
)

func TestWhichServersCanBeUpgraded(t *testing.T) {
	for name, c := range map[string]struct{ planed, depotd, source, exposed, want string }{
		"older":              {"1.0.0", "1.0.0", "setup", "", ""},
		"half upgraded":      {"1.1.0", "1.0.0", "setup", "", ""},
		"newer":              {"1.2.0", "1.2.0", "setup", "", "which is newer"},
		"newer depot":        {"1.0.0", "1.2.0", "setup", "", "which is newer"},
		"development build":  {"dev", "dev", "setup", "", "cannot tell"},
		"deb":                {"1.0.0", "1.0.0", "apt", "", "sudo apt install ./fleet-plane_*.deb"},
		"rpm":                {"1.0.0", "1.0.0", "dnf", "", "sudo dnf install ./fleet-plane-*.rpm"},
		"joined replica":     {"1.0.0", "", "replica", "", "run there: sudo planed setup"},
		"make install":       {"1.0.0", "1.0.0", "", "", "the way they were installed"},
		"writable directory": {"1.0.0", "1.0.0", "setup", "/usr/local/lib", "writable by a non-root account"},
	} {
		in := InstalledPrograms{PlanedVersion: c.planed, DepotdVersion: c.depotd, installMethod: c.source, unsafeUploadPath: c.exposed}
		got := ""
		if f := fault.Of(cmp.Or(in.CheckReplaceable(), in.CheckNotDowngrade("1.1.0"))); f != nil {
			got = f.Msg + f.Hint
		}
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) || in.RunsVersion("1.1.0") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
