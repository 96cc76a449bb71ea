//go:build integration

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// addVersion installs another version. If program is not empty, it is the text of a script that
// replaces agentd in that version.
func (m *machine) addVersion(digit, program string) string {
	m.t.Helper()
	id := strings.Repeat(digit, 64)
	dir := filepath.Join(m.data, "versions", id)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		m.t.Fatal(err)
	}

	for _, p := range []string{"agentd", "agentd-shim"} {
		if err := os.Link(m.data+"/v/"+p, filepath.Join(dir, p)); err != nil {
			m.t.Fatal(err)
		}
	}

	if program != "" {
		at := filepath.Join(dir, "agentd")
		if err := os.Remove(at); err != nil {
			m.t.Fatal(err)
		}
		if err := programs.WriteExecutable(at, []byte(program)); err != nil {
			m.t.Fatal(err)
		}
	}

	return id
}

// waitForLink waits until a symlink in the data directory has the given target.
func (m *machine) waitForLink(link, want string) {
	m.t.Helper()
	m.waitFor(link+" to name "+want, func() bool { to, _ := os.Readlink(filepath.Join(m.data, link)); return to == want })
}

// writeHeld records that a version must not be installed automatically. fleet does this before an
// update, because the version has not proved yet that it works. agentd removes the record after the
// first successful check-in.
func (m *machine) writeHeld(id string) {
	m.t.Helper()
	if err := os.WriteFile(m.data+"/held", []byte(id+"\n"), 0o600); err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) readHeld() string {
	b, _ := os.ReadFile(m.data + "/held")
	return strings.TrimSpace(string(b))
}

// The machine accepts the new version by itself. No workstation is involved.
func TestUpdateIsAcceptedAfterFirstCheckIn(t *testing.T) { // R4, R29
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "generation 2", isRotated)
	next := m.addVersion("a", "")
	m.writeHeld(next)
	for _, bad := range []string{"", "../v", strings.Repeat("A", 64), strings.Repeat("c", 64)} {
		if _, err := m.client().SwitchVersion(ctx(t), wire.UpdateRequest{ArtifactHash: bad}); fault.Of(err) == nil || fault.Of(err).Code != wire.CodeVersionNotInstalled {
			t.Errorf("an update to %q: %v", bad, err)
		}
	}

	s, err := m.client().CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"sleep", "1000"}})
	if err != nil {
		t.Fatal(err)
	}

	if _, err := m.client().SwitchVersion(ctx(t), wire.UpdateRequest{ArtifactHash: next}); fault.Of(err) == nil || fault.Of(err).Code != wire.CodeDeferred {
		t.Errorf("an update while a session runs: %v", err)
	}
	if _, err := m.client().Signal(ctx(t), s.ID, "KILL"); err != nil {
		t.Fatal(err)
	}
	m.waitForStatus("the session's end", func(s wire.AgentStatus) bool { return s.ActiveSessions == 0 })

	// Before the first successful check-in, the previous version remains current, and a reboot
	// would start it.
	var silent atomic.Bool
	silent.Store(true)

	p.Lock()
	p.Answer = func(w http.ResponseWriter, _ *http.Request) bool {
		if silent.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		return silent.Load()
	}
	p.Unlock()

	if _, err := m.client().SwitchVersion(ctx(t), wire.UpdateRequest{ArtifactHash: next}); err != nil {
		t.Fatal(err)
	}

	m.waitForStatus("the new version", func(s wire.AgentStatus) bool {
		return s.ArtifactHash == next && s.LastCheckIn != nil && !s.LastCheckIn.OK
	})
	if to, _ := os.Readlink(m.data + "/current"); to != "v" || m.readHeld() != next {
		t.Errorf("before the first check: current is %q, held is %q", to, m.readHeld())
	}

	silent.Store(false)
	m.cmd.Process.Signal(syscall.SIGHUP) // SIGHUP makes agentd send a check-in immediately
	m.waitForLink("current", "versions/"+next)
	m.waitForLink("previous", "v")
	m.waitFor("the end of the hold", func() bool { return m.readHeld() == "" })
	if !m.running() {
		t.Error("the process has ended")
	}
}

func TestUpdateWithoutCheckInIsRolledBack(t *testing.T) { // R4
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "generation 2", isRotated)
	mute := m.addVersion("b", "")
	m.writeHeld(mute)

	// Until the agent has logged the rollback, the plane answers only the check-ins of the old
	// version.
	before := m.status()
	rolledBack := func() bool { return strings.Contains(read(t, m.data+"/log/agentd.log"), "has not checked in") }
	var known string
	for _, s := range p.Seen() {
		if isCheckIn(s) {
			known = s.Mark.AgentRunID
		}
	}

	p.Lock()
	p.Answer = func(w http.ResponseWriter, r *http.Request) bool {
		mark, err := wire.ParseCheckInHeader(r.Header.Get(wire.HeaderCheckIn))
		if err != nil || mark.AgentRunID == known || rolledBack() {
			return false
		}
		w.WriteHeader(http.StatusServiceUnavailable)
		return true
	}
	p.Unlock()

	if _, err := m.client().SwitchVersion(ctx(t), wire.UpdateRequest{ArtifactHash: mute, CheckInWithinS: 2}); err != nil {
		t.Fatal(err)
	}

	m.waitFor("the rollback", rolledBack)
	m.waitForStatus("the former version", func(s wire.AgentStatus) bool {
		return s.ArtifactHash == before.ArtifactHash && s.StartedAt.After(before.StartedAt.Time) && s.LastCheckIn != nil && s.LastCheckIn.OK
	})
	if to, _ := os.Readlink(m.data + "/current"); to != "v" || m.readHeld() != mute {
		t.Errorf("after the rollback: current is %q, held is %q", to, m.readHeld())
	}
}

func TestUpdateThatDoesNotRunIsRolledBack(t *testing.T) { // R4
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "a check", isCheckIn)

	for digit, program := range map[string]string{"d": "#!/bin/sh\nexit 1\n", "e": "not an executable format", "f": "#!/bin/sh\nexec sleep 1000\n"} {
		id := m.addVersion(digit, program)
		before := m.status()

		// Only the version that hangs reaches its time limit. For the others, a short limit could end just after
		// the old version has started, and the update monitor would then restart agentd during the next update.
		req := wire.UpdateRequest{ArtifactHash: id}
		if digit == "f" {
			req.CheckInWithinS = 1
		}

		if _, err := m.client().SwitchVersion(ctx(t), req); err != nil {
			t.Fatal(err)
		}

		if digit != "e" {
			m.waitExit()
			m.start() // start agentd as the service manager would
		}

		m.waitForStatus("the former version", func(s wire.AgentStatus) bool {
			return s.ArtifactHash == before.ArtifactHash && s.StartedAt != nil && s.StartedAt.After(before.StartedAt.Time)
		})
		m.waitFor("the overseer's decision", func() bool { return strings.Contains(read(t, m.data+"/log/agentd.log"), "left="+id[:12]) })
		if to, _ := os.Readlink(m.data + "/current"); to != "v" {
			t.Errorf("current is %q", to)
		}
	}
}

func TestUpdateMonitorEndsWhenAgentExitsDuringTrial(t *testing.T) { // R4
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "a check", isCheckIn)

	id := m.addVersion("d", "#!/bin/sh\nexit 0\n")
	if _, err := m.client().SwitchVersion(ctx(t), wire.UpdateRequest{ArtifactHash: id, CheckInWithinS: 600}); err != nil {
		t.Fatal(err)
	}

	m.waitExit()
	// Nothing starts agentd again, as after a stop.
	m.waitFor("the end of the overseer", func() bool {
		return strings.Contains(read(t, m.data+"/log/agentd.log"), "exited during its trial")
	})
}
