//go:build integration

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/contrib/test/damage"
	"fleet.example/fleet/core/protocol/wire"
)

// eachDamage runs a subtest for each kind of damage.
func eachDamage(t *testing.T, test func(t *testing.T, how string)) {
	for how := range damage.Kinds {
		t.Run(how, func(t *testing.T) { test(t, how) })
	}
}

func (m *machine) damage(name, how string) {
	m.t.Helper()
	if err := damage.Kinds[how](filepath.Join(m.data, name), []byte(m.stored(name))); err != nil {
		m.t.Fatal(err)
	}
}

// stored returns the content of a file in the data directory, or "" if the file is missing.
func (m *machine) stored(name string) string {
	b, _ := os.ReadFile(filepath.Join(m.data, name))
	return string(b)
}

func (m *machine) store(name, content string) {
	m.t.Helper()
	file := filepath.Join(m.data, name)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		m.t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		m.t.Fatal(err)
	}
}

// startAndAwaitCheckIn starts agentd, and waits until it has checked in and has each of the blockers.
func (m *machine) startAndAwaitCheckIn(codes ...string) wire.AgentStatus {
	m.t.Helper()
	m.start()
	return m.waitForStatus("a check and the blockers "+strings.Join(codes, ", "), func(s wire.AgentStatus) bool {
		lacks := func(code string) bool { return !reports(s, code) }
		return s.Probed && s.LastCheckIn != nil && s.LastCheckIn.OK && !slices.ContainsFunc(codes, lacks)
	})
}

func reports(s wire.AgentStatus, code string) bool {
	return slices.ContainsFunc(s.Blockers, func(b wire.Blocker) bool { return b.Code == code })
}

// The directory has the name of the host's former machine ID, and the home is shared. Only the file `host` then says that
// the installation belongs to this host.
func TestAgentStartsWithDamagedHostFile(t *testing.T) { // R20
	t.Parallel()
	m, _, _ := installed(t)
	perHost := m.root + "/fleet-agent/0123456789abcdef"
	if err := os.Mkdir(filepath.Dir(perHost), 0o700); err != nil {
		t.Fatal(err)
	}

	if err := os.Rename(m.data, perHost); err != nil {
		t.Fatal(err)
	}

	m.data = perHost
	m.startAndAwaitCheckIn()
	m.waitFor("the copy", func() bool { return m.stored("host.copy") != "" })
	m.kill()
	m.store("shared", "")

	want := m.stored("host")
	for how := range damage.Kinds {
		m.damage("host", how)
		m.startAndAwaitCheckIn("file_repaired")
		m.kill()
		if got := m.stored("host"); got != want {
			t.Errorf("%s: the file says %q, want %q", how, got, want)
		}
	}
}

// fleet removes these files on purpose, so a missing one must stay away.
func TestDamagedSettingsAreRepairedUnlessMissing(t *testing.T) { // R20
	t.Parallel()
	files := map[string]string{
		"listen": "127.0.0.1:0\n",
		"held":   strings.Repeat("a", 64) + "\n",
	}

	eachDamage(t, func(t *testing.T, how string) {
		m, _, _ := installed(t)
		for name, content := range files {
			m.store(name, content)
		}

		m.startAndAwaitCheckIn()
		m.kill()
		for name := range files {
			m.damage(name, how)
		}

		m.startAndAwaitCheckIn()
		for name, want := range files {
			if how == "missing" {
				want = ""
			}
			if got := m.stored(name); got != want {
				t.Errorf("%s says %q, want %q", name, got, want)
			}
		}
	})
}

func TestServiceScriptIsRepairedUnlessServiceHasChanged(t *testing.T) { // R20
	t.Parallel()
	const script = "#!/bin/sh\nexec agentd run\n"
	for _, name := range []string{"service/fleet-agent.sh", "service/fleet-agent.run"} {
		m, _, _ := installed(t)
		m.store(name, script)
		m.startAndAwaitCheckIn()
		m.kill()

		for how := range damage.Kinds {
			m.damage(name, how)
			m.startAndAwaitCheckIn("file_repaired")
			m.kill()
			if got := m.stored(name); got != script {
				t.Fatalf("%s, %s: it says %q", name, how, got)
			}
		}

		m.damage(name, "missing")
		m.store("service.json", `{"schema":"`+wire.SchemaService+`","manager":"another"}`)
		m.startAndAwaitCheckIn()
		if m.stored(name) != "" {
			t.Errorf("%s is back, although it belongs to a former service", name)
		}
	}
}

func TestDamagedArtifactSignersAreReportedAndNotRestored(t *testing.T) { // R3, R20
	t.Parallel()
	eachDamage(t, func(t *testing.T, how string) {
		m, _, _ := installed(t)
		keys := string(ssh.MarshalAuthorizedKey(newSigner(t).PublicKey()))
		m.store("artifact-signers", keys)
		m.startAndAwaitCheckIn()
		m.kill()
		m.damage("artifact-signers", how)
		s := m.startAndAwaitCheckIn("artifact_signers_damaged")
		if m.stored("artifact-signers") == keys || reports(s, "signers_damaged") {
			t.Errorf("the list is back, or it blocks the machine: %+v", s.Blockers)
		}
	})
}

func TestLatchesHoldUnlessMissing(t *testing.T) { // R29
	t.Parallel()
	eachDamage(t, func(t *testing.T, how string) {
		m, _, _ := installed(t)
		holds := how != "missing"
		m.store("drain", "drained by a person\n")
		m.damage("drain", how)
		if s := m.startAndAwaitCheckIn(); s.Draining != holds {
			t.Errorf("draining is %v", s.Draining)
		}
		m.kill()

		m.store("latch", "stopped by a person\n")
		m.damage("latch", how)
		if !holds {
			m.startAndAwaitCheckIn()
			return
		}
		if _, words, exit := m.agentd("", "run"); exit != 0 || !strings.Contains(words, "a user stopped") {
			t.Errorf("agentd run: exit %d: %s", exit, words)
		}
	})
}

func TestRunningAgentWritesDamagedJournalAgain(t *testing.T) { // R38
	t.Parallel()
	eachDamage(t, func(t *testing.T, how string) {
		m, _, _ := installed(t)
		m.startAndAwaitCheckIn()
		client := m.client()
		m.waitFor("the journal", func() bool {
			id, err := client.Identity(ctx(t))
			return err == nil && id.OrderRecipientKey != ""
		})

		want := m.stored("orders")
		m.damage("orders", how)
		if how == "flipped" { // the file can keep its size and its time
			m.terminate()
		} else {
			m.cmd.Process.Signal(syscall.SIGHUP) // saves the wait for the next regular poll
			m.waitForStatus("the warning", func(s wire.AgentStatus) bool { return reports(s, "file_repaired") })
		}

		if m.stored("orders") != want {
			t.Error("the journal is not as it was")
		}
	})
}

// A person who prepares a disk image removes the machine's identity, and the key of its journal must not return.
func TestJournalOfRemovedInstallationStaysAway(t *testing.T) { // R39
	t.Parallel()
	m, _, _ := installed(t)
	m.startAndAwaitCheckIn()
	m.waitFor("the journal", func() bool { return m.stored("orders.note") != "" })

	unlock, err := credential.Dir(m.data).Lock()
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"installation.copy", "installation", "orders"} {
		m.damage(name, "missing")
	}

	unlock()
	m.terminate()
	if m.stored("orders") != "" {
		t.Error("the journal is back")
	}
}
