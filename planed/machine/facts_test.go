package machine

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestFactsLoseAddressesButNotKernelReleases(t *testing.T) { // R18, R44
	for _, c := range []struct{ key, value, want string }{
		{"kernel", "5.15.167.4-microsoft-standard-WSL2", "5.15.167.4-microsoft-standard-WSL2"},
		{"kernel", "6.1.0-18-amd64", "6.1.0-18-amd64"},
		{"kernel", "6.6.51+rpt-rpi-v8", "6.6.51+rpt-rpi-v8"},
		{"kernel", "23.4.0", "23.4.0"},
		{"kernel", "5.15.167.4", "[address]"},
		{"kernel", "192.0.2.7-x", "[address]"},
		{"kernel", "6.1.0 at 192.0.2.7", "6.1.0 at [address]"},
		{"gateway", "5.15.167.4-microsoft", "[address]"},
		{"hostname", "ip-10-0-1-17", "[address]"},
		{"hostname", "2001-db8--7", "[address]"},
		{"boot_time", "2030-01-02T03:04:05Z", "2030-01-02T03:04:05Z"},
		{"note", "a\x1b[2Jb", "a[2Jb"},
		{"note", strings.Repeat("é", 200), strings.Repeat("é", wire.MaxFactValue)},
		{"192.0.2.7", "up", ""},
		{"a b", "c", ""},
	} {
		if got := sanitizeFacts(map[string]string{c.key: c.value})[c.key]; got != c.want {
			t.Errorf("%s=%q became %q, want %q", c.key, c.value, got, c.want)
		}
	}
}

func TestCustomFactsDoNotCrowdOutBuiltInOnes(t *testing.T) {
	reported := map[string]string{wire.FactKernel: "6.1.0"}
	for i := range 100 {
		reported[fmt.Sprint("a", i)] = "x"
	}
	if got := sanitizeFacts(reported); len(got) != wire.MaxCustomFacts+1 || got[wire.FactKernel] == "" {
		t.Errorf("sanitizeFacts(reported): got %v, want the kernel and a full set of custom facts", got)
	}
}

func TestFactsOutlastRestartButNotRollback(t *testing.T) { // R44
	var r Row
	r.copyReport(CheckIn{}, &wire.CheckBody{Capacity: &wire.Capacity{}, Facts: map[string]string{"app": "1"}})
	r.copyReport(CheckIn{}, &wire.CheckBody{})
	if r.Reported.Facts["app"] != "1" {
		t.Error("the first check after a restart removed the facts")
	}
	r.copyReport(CheckIn{}, &wire.CheckBody{Capacity: &wire.Capacity{}})
	if r.Reported.Facts != nil {
		t.Errorf("an agent that reports no facts has %v", r.Reported.Facts)
	}
}

func TestUninstalledAgentLeavesNoBlocker(t *testing.T) {
	drained := &wire.CheckReadiness{Blockers: []wire.Blocker{{Code: wire.CodeDraining, Severity: wire.SeverityBlock}}}
	for reason, want := range map[string]int{wire.ReasonReboot: 1, wire.ReasonUninstall: 0} {
		var r Row
		r.copyReport(CheckIn{}, &wire.CheckBody{Lifecycle: wire.Lifecycle{State: wire.ReportedStopping, StopReason: &reason}, Readiness: drained})
		if len(r.Reported.Blockers) != want {
			t.Errorf("%s: got %v", reason, r.Reported.Blockers)
		}
	}
}
