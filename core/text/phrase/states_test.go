package phrase

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyFailedProbeLetsOrdersStart(t *testing.T) { // R15
	m := wire.Machine{Presence: wire.Present}
	m.Readiness.State = wire.Blocked
	for i, code := range []string{wire.CodeProbeFailed, "acme.licence_missing"} {
		m.Readiness.Blockers = append(m.Readiness.Blockers, wire.Blocker{Code: code, Severity: wire.SeverityBlock})
		if why := WhyNotAcceptingWork(m); strings.Contains(why, "still start") != (i == 0) {
			t.Errorf("with %s: got %q", code, why)
		}
	}
}
