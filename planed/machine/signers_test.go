package machine

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestChangesOfSignersAndVersionAreAudited(t *testing.T) {
	a, b := "SHA256:"+strings.Repeat("A", 43), "SHA256:"+strings.Repeat("B", 42)+"A"
	short := strings.NewReplacer(a, "a", b, "b")
	r, credential := newRow(t)
	if !r.ReportedSigners().Incomplete {
		t.Error("a machine without a check seems to have no signers")
	}

	for i, step := range []struct {
		name, version  string
		signers        []string
		kinds          *wire.SignerKinds
		unprobed       bool
		events, report string
	}{
		{name: "first check", version: "1", signers: []string{a}, report: "[{a unknown}] false"},
		{name: "older agent restarts", version: "1", unprobed: true, report: "[{a unknown}] false"},
		{name: "update", version: "2", signers: []string{a}, kinds: &wire.SignerKinds{},
			events: "machine.update map[from:1 to:2]", report: "[{a full}] false"},
		{name: "narrowed and added", version: "2", signers: []string{a, b}, kinds: &wire.SignerKinds{OrdersOnlyKeys: []string{a}, LimitedKeys: []string{b}},
			events: "machine.signers map[added:b (limited) changed:a (orders-only)]", report: "[{a orders-only} {b limited}] false"},
		{name: "unreadable", version: "2", kinds: &wire.SignerKinds{Incomplete: true}, report: "[{a orders-only} {b limited}] true"},
		{name: "removed", version: "2", kinds: &wire.SignerKinds{LimitedKeys: []string{"text"}},
			events: "machine.signers map[removed:a, b]", report: "[] false"},
	} {
		body := body(wire.ReportedRunning)
		body.AgentVersion = step.version
		body.SignerFingerprints, body.SignerKinds = step.signers, step.kinds
		if step.unprobed {
			body.Readiness = nil
		}

		events := ""
		for _, e := range hear(t, r, credential, uint64(i+1), t0, body).Events {
			if e.Action == "machine.update" || e.Action == "machine.signers" {
				events += short.Replace(fmt.Sprint(e.Action, " ", e.Detail))
			}
		}

		reported := r.ReportedSigners()
		report := short.Replace(fmt.Sprint(reported.Signers, reported.Incomplete))
		if events != step.events || report != step.report {
			t.Errorf("%s: events %q, report %q", step.name, events, report)
		}
	}
}
