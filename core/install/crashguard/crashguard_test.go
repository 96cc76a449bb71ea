package crashguard

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/system/agentpath"
)

// machine is a data directory with two versions, of which the newer one is current.
type machine struct {
	t            *testing.T
	data         string
	older, newer string
}

func newMachine(t *testing.T) *machine {
	m := &machine{t: t, data: t.TempDir()}
	m.check(os.Chmod(m.data, 0o700))
	m.check(WriteScriptIfChanged(m.data))
	m.older = m.addVersion(agentpath.PreviousLink, "#!/bin/sh\necho older\n")
	m.newer = m.addVersion(agentpath.CurrentLink, "#!/bin/sh\necho newer\n")
	return m
}

func (m *machine) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) path(name string) string { return filepath.Join(m.data, name) }

func (m *machine) write(name, text string) {
	m.t.Helper()
	m.check(os.WriteFile(m.path(name), []byte(text), 0o755))
}

func (m *machine) link(name, to string) {
	m.t.Helper()
	os.Remove(m.path(name))
	m.check(os.Symlink(to, m.path(name)))
}

// addVersion stores a version with the given agentd, points the link at it, and returns its ID.
func (m *machine) addVersion(link, program string) string {
	files := []artifact.File{
		{Path: artifact.Agent, SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte(program)))},
		{Path: "agentd-shim", SHA256: strings.Repeat("0", 64)},
	}

	manifest, err := json.MarshalIndent(artifact.Manifest{Files: files}, "", "  ")
	m.check(err)
	id := artifact.ID(manifest)
	m.check(os.MkdirAll(m.path("versions/"+id), 0o700))
	m.link(link, "versions/"+id)
	m.write(link+"/agentd", program)
	m.write(link+"/manifest.json", string(manifest))
	return id
}

func (m *machine) guard(args ...string) {
	m.t.Helper()
	out, err := exec.Command("/bin/sh", append([]string{m.path(agentpath.CrashGuardFile)}, args...)...).CombinedOutput()
	if err != nil {
		m.t.Fatalf("guard %v: %v: %s", args, err, out)
	}
}

// ends lets the agent end and start again several times.
func (m *machine) ends(times int, how ...string) {
	m.t.Helper()
	for range times {
		m.guard(append([]string{"ended"}, how...)...)
		m.guard("starting")
	}
}

func (m *machine) wantCurrent(id string) {
	m.t.Helper()
	if to, _ := os.Readlink(m.path(agentpath.CurrentLink)); to != "versions/"+id {
		m.t.Fatalf("current is %q, want %s (the newer version is %s)", to, id, m.newer)
	}
}

func (m *machine) held() string {
	text, _ := os.ReadFile(m.path(agentpath.SkippedVersionFile))
	return strings.TrimSpace(string(text))
}

func TestFifthCrashReturnsToPreviousVersion(t *testing.T) { // R29
	for _, how := range [][]string{{"2"}, {"SEGV", "core-dump"}, {"KILL", "watchdog"}, {"TERM", "timeout"}} {
		m := newMachine(t)
		m.ends(4, how...)
		m.wantCurrent(m.newer)
		m.ends(1, how...)
		m.wantCurrent(m.older)
		if m.held() != m.newer {
			t.Errorf("%v: automatic updates skip %q, want the version that crashed", how, m.held())
		}

		want := Rollback{FromIDPrefix: m.newer[:12], ToIDPrefix: m.older[:12]}
		if got := LastRollback(m.data); got == nil || *got != want {
			t.Errorf("%v: got %+v, want %+v", how, got, want)
		}
	}
}

func TestEndsThatAreNoCrashDoNotCount(t *testing.T) {
	m := newMachine(t)
	m.ends(4, "2")
	for _, how := range [][]string{{"KILL", "oom-kill"}, {"137"}, {"TERM", "success"}, {"143"}, {"9"}, {"", "timeout"}, {"0"}, {"2"}} {
		m.ends(1, how...)
		m.wantCurrent(m.newer)
	}
}

func TestSeriesOfCrashesEnds(t *testing.T) {
	rewrite := func(m *machine, word int, value string) {
		text, err := os.Readlink(m.path(crashesLink))
		m.check(err)
		words := strings.Fields(text)
		words[word] = value
		m.link(crashesLink, strings.Join(words, " "))
	}

	for name, between := range map[string]func(*machine){
		"with a boot":          func(m *machine) { rewrite(m, 0, "00000000-"+m.newer[:12]) },
		"after a long time":    func(m *machine) { rewrite(m, 2, "1000") },
		"with a damaged count": func(m *machine) { rewrite(m, 1, "4x") },
		"with a trial":         func(m *machine) { ResetCrashCount(m.data) },
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.ends(4, "2")
			between(m)
			m.ends(1, "2")
			m.wantCurrent(m.newer)
		})
	}
}

// launchd runs the script only before a start.
func TestStartsWithoutCleanExitCount(t *testing.T) {
	m := newMachine(t)
	for range 6 {
		m.guard("starting")
		RecordCleanExit(m.data)
	}

	for range 5 {
		m.guard("starting")
	}

	m.wantCurrent(m.newer)
	m.guard("starting")
	m.wantCurrent(m.older)
	if _, err := os.Readlink(filepath.Join(m.data, startedLink)); err != nil {
		t.Error("the start left no mark")
	}
}

func TestDamagedProgramIsLeftAtOnce(t *testing.T) { // R29
	for name, damage := range map[string]func(*machine){
		"empty":          func(m *machine) { m.write("current/agentd", "") },
		"flipped bit":    func(m *machine) { m.write("current/agentd", "#!/bin/sh\necho oewer\n") },
		"missing":        func(m *machine) { m.check(os.Remove(m.path("current/agentd"))) },
		"not executable": func(m *machine) { m.check(os.Chmod(m.path("current/agentd"), 0o600)) },
		"no link":        func(m *machine) { m.check(os.Remove(m.path("current"))) },
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			damage(m)
			m.guard("starting")
			m.wantCurrent(m.older)
			if r := LastRollback(m.data); r == nil || !r.ProgramDamaged || m.held() != "" {
				t.Errorf("got %+v and the hold %q, want a damaged version that an update may repair", r, m.held())
			}
		})
	}
}

func TestVersionStaysWithoutBetterOne(t *testing.T) {
	for name, change := range map[string]func(*machine){
		"no previous version":      func(m *machine) { m.check(os.Remove(m.path("previous"))) },
		"damaged previous version": func(m *machine) { m.write("previous/agentd", "#!/bin/sh\n") },
		"another architecture":     func(m *machine) { m.addVersion("previous", "#!/bin/sh\nexit 126\n") },
		"open data directory":      func(m *machine) { m.check(os.Chmod(m.data, 0o755)) },
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			change(m)
			m.ends(5, "1")
			m.wantCurrent(m.newer)
			if m.held() != "" {
				t.Error("automatic updates skip the version")
			}
		})
	}
}

func TestDamagedManifestIsNoDamagedProgram(t *testing.T) {
	m := newMachine(t)
	manifest, err := os.ReadFile(m.path("previous/manifest.json"))
	m.check(err)
	m.write("current/manifest.json", string(manifest))
	m.guard("starting")
	m.wantCurrent(m.newer)
}

func TestTwoCrashingVersionsAlternateSlowly(t *testing.T) {
	m := newMachine(t)
	m.ends(5, "2")
	m.ends(29, "2")
	m.wantCurrent(m.older)
	m.ends(1, "2")
	m.wantCurrent(m.newer)
}

func TestUpdateOutdatesReturn(t *testing.T) {
	m := newMachine(t)
	m.ends(5, "2")
	for _, id := range []string{m.newer, m.older} {
		m.link(agentpath.CurrentLink, "versions/"+id)
		if r := LastRollback(m.data); r != nil {
			t.Errorf("got %+v", r)
		}
	}
}
