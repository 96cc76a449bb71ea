//go:build integration

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
)

// withProbes installs the first-party probes.
func (m *machine) withProbes() {
	m.t.Helper()
	os.Remove(m.data + "/v/agentd-probes")
	if err := programs.Plugins(filepath.Join(m.data, "v")); err != nil {
		m.t.Fatal(err)
	}
}

// The machine's clock is a day ahead of or behind the plane's. The plane's certificate is
// valid at the plane's time.
func TestClockOffByOneDayOnlyCausesWarning(t *testing.T) { // R22, R27, R30
	t.Parallel()
	for name, ahead := range map[string]time.Duration{"behind": 24 * time.Hour, "ahead": -24 * time.Hour} {
		t.Run("machine "+name, func(t *testing.T) {
			t.Parallel()
			p, doc := fakeplane.StartAt(t, ahead)
			m := newMachine(t)
			m.install(doc)
			m.withProbes()
			m.start()
			p.Await(t, "generation 2", func(s seen) bool { return isCheckIn(s) && s.Generation == 2 })

			skewed := func(s seen) bool {
				if s.Body.Readiness == nil {
					return false
				}
				for _, b := range s.Body.Readiness.Blockers {
					if b.Code == "clock_skew" && b.Severity == wire.SeverityWarn && b.Detail != "" && b.Remedy != "" {
						return true
					}
				}
				return false
			}

			p.Await(t, "the blocker", skewed)
			p.Lock()
			n := p.Count()
			p.Unlock()

			p.Await(t, "more checks", func(seen) bool { return len(p.Seen()) >= n+5 })
			for _, s := range p.Seen()[n:] {
				if isCheckIn(s) && (s.Status != 200 || s.Generation != 2) { // a slow claim can still have the old credential
					t.Errorf("check-in: got %+v, want status 200 and generation 2", s)
				}
			}

			s := m.waitForStatus("an ok credential", func(s wire.AgentStatus) bool { return s.CredentialState == wire.CredentialOK })
			if s.Machine != doc.MachineID || s.LastCheckIn == nil || !s.LastCheckIn.OK || !m.running() {
				t.Errorf("status: got %+v, want a running agent with a successful check-in", s)
			}
		})
	}
}

// If the clock is so wrong that the plane's certificate seems invalid, the agent reports
// that and keeps its credential.
func TestInvalidCertificateTimeKeepsCredential(t *testing.T) { // R22
	t.Parallel()
	p, doc := fakeplane.StartAt(t, 365*24*time.Hour)
	m := newMachine(t)
	m.install(doc)

	before, err := os.ReadFile(m.data + "/credential")
	if err != nil {
		t.Fatal(err)
	}

	m.start()
	m.waitForStatus("an error that mentions the clock", func(s wire.AgentStatus) bool {
		return s.LastCheckIn != nil && !s.LastCheckIn.OK && strings.Contains(s.LastCheckIn.Error, "clock")
	})
	if after, err := os.ReadFile(m.data + "/credential"); err != nil || string(before) != string(after) || !m.running() || len(p.Seen()) > 0 {
		t.Errorf("%v, running %t, %d requests", err, m.running(), len(p.Seen()))
	}
}

// The machine comes back from a reboot with a clock that is a month ahead, so the plane's certificate seems to have expired.
func TestClockThatJumpedAheadStillChecksIn(t *testing.T) { // R27, R43
	t.Parallel()
	const month = 30 * 24 * time.Hour
	p, doc := fakeplane.StartWithOwnCA(t, -month)
	m := newMachine(t)
	m.install(doc)
	stored := time.Now().Add(-2*month).UTC().Format(time.RFC3339) + "\n"
	if err := os.WriteFile(m.data+"/plane-time", []byte(stored), 0o600); err != nil {
		t.Fatal(err)
	}

	m.start()
	p.Await(t, "the warning clock_far_off", func(s seen) bool {
		return isCheckIn(s) && s.Body.Readiness != nil && wire.FindBlocker(s.Body.Readiness.Blockers, wire.CodeClockFarOff) != nil
	})
	m.waitFor("the plane's time in the file", func() bool {
		text, _ := os.ReadFile(m.data + "/plane-time")
		at, _ := time.Parse(time.RFC3339, strings.TrimSpace(string(text)))
		return (time.Since(at) - month).Abs() < time.Hour
	})
}
