//go:build integration

package e2e

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// scripts runs jobs without a terminal on a workstation that has no shared mux.
type scripts struct {
	*world
	h *lab.Host
}

func TestScriptsShareTheirConnections(t *testing.T) { // R4, R32
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box")
	w.allowMuxesIn(w.dir + "/run")

	for _, scene := range []struct {
		name string
		play func(scripts)
	}{
		{"a job logs in once and leaves nothing open", scripts.jobLeavesNothingOpen},
		{"another scope does not borrow the login", scripts.otherScopeLogsInItself},
		{"a terminal starts the shared mux", scripts.terminalStartsSharedMux},
		{"an unusable runtime directory", scripts.worksWithoutRuntimeDirectory},
		{"no agent is updated", scripts.updatesNoAgent},
		{"late input arrives", scripts.lateInputArrives},
		{"ansible logs in once", scripts.ansibleLogsInOnce},
		{"no way of ending the mux cuts a command", scripts.endingMuxCutsNoCommand}, // it logs out
	} {
		t.Run(scene.name, func(t *testing.T) {
			own := *w
			own.t, own.env = t, slices.Clone(w.env)
			defer own.stopMuxes()
			scene.play(scripts{&own, h})
		})
	}
}

// job runs a script without a terminal, and returns once nothing holds its output open.
func (s scripts) job(script string) string {
	s.t.Helper()
	return s.inShell().must("setsid", "--wait", "sh", "-ec", "cd "+s.dir+"\n"+script)
}

// wantLogins runs a job, and counts its logins.
func (s scripts) wantLogins(want int, script string) {
	s.t.Helper()
	count := func() int {
		return strings.Count(s.sh(s.h, "root", "journalctl --sync; journalctl -o cat -t sshd -t sshd-session"), "Accepted publickey")
	}

	before := count()
	s.job(script)
	if got := count() - before; got != want {
		s.t.Errorf("got %d logins, want %d, for:\n%s", got, want, script)
	}
}

func (s scripts) jobLeavesNothingOpen() {
	s.wantLogins(1, `DB_PASSWORD=hushed flock job.lock sh -ec '
		for i in 1 2 3; do fleet exec box -- true & done; wait
		fleet cp job.lock box:copy; fleet ssh -n box true; fleet exec --all -- true' | cat
	flock -n job.lock true`)

	m := s.mux()
	if !m.ForScripts || len(m.Connections) != 1 || m.Connections[0].ScriptMuxPID != m.PID {
		s.t.Fatalf("want a script's mux with one connection, got %+v", m)
	}

	held := s.job(fmt.Sprintf(`cd /proc/%d; readlink cwd; readlink fd/* || true; tr '\0' '\n' <environ`, m.PID))
	if !strings.HasPrefix(held, "/\n") || strings.Contains(held, "job.lock") || strings.Contains(held, "hushed") {
		s.t.Errorf("the mux holds something of its job:\n%s", held)
	}

	s.wantLogins(2, "fleet --no-mux exec box -- true; FLEET_NO_MUX=1 fleet exec box -- true")
}

func (s scripts) otherScopeLogsInItself() {
	s.wantLogins(1, "fleet exec box -- true")
	s.wantLogins(1, "FLEET_SIGN_KEY="+s.lab.KeyPath()+" fleet exec box -- true")
	s.wantLogins(1, "unshare --uts fleet exec box -- true")
	s.wantLogins(0, "BUILD_NUMBER=2 fleet exec box -- true")
	if m := s.mux(); len(m.Connections) != 3 {
		s.t.Errorf("want the connections of three muxes, got %+v", m)
	}

	s.wantLogins(1, "touch "+s.lab.KeyPath()+"; fleet exec box -- true")
}

func (s scripts) terminalStartsSharedMux() {
	s.job("fleet exec box -- true")
	at := s.inShell().programAtTerminal("setsid", "--wait", "--ctty", "fleet", "exec", "box", "--", "true")
	if exit := <-at.exit; exit != 0 {
		s.t.Fatalf("got exit code %d: %s", exit, at.screen.String())
	}

	if m := s.mux(); m.ForScripts || len(m.Connections) != 2 {
		s.t.Errorf("want a connection of the shared mux beside the script's, got %+v", m)
	}
	s.wantLogins(0, "unshare --uts fleet exec box -- true")
}

func (s scripts) endingMuxCutsNoCommand() {
	for name, end := range map[string]func(wire.MuxStatus){
		"stop":    func(wire.MuxStatus) { s.job("fleet mux stop") },
		"SIGTERM": func(m wire.MuxStatus) { syscall.Kill(m.PID, syscall.SIGTERM); s.ended(m.PID) },
		"logout":  func(wire.MuxStatus) { s.job("fleet logout") },
	} {
		s.job("fleet exec box -- rm -f go")
		m := s.mux()
		command, input, output, _ := s.startWithIdlePipe("echo ready; until [ -e go ]; do sleep 0.05; done; cat")

		end(m)
		s.job("fleet exec box -- touch go")
		if next := s.mux(); !slices.ContainsFunc(next.Connections, func(c wire.MuxConnection) bool { return c.ScriptMuxPID != m.PID }) {
			s.t.Errorf("%s: a new command has used the old mux: %+v", name, next)
		}

		io.WriteString(input, "late")
		input.Close()
		if err := command(); err != nil || output.String() != "ready\nlate" {
			s.t.Errorf("%s: got %v and the output %q", name, err, output.String())
		}
		s.ended(m.PID)
	}
}

// startWithIdlePipe starts exec as a program does that feeds it later. It returns once the script has printed "ready".
func (s scripts) startWithIdlePipe(script string) (wait func() error, input io.WriteCloser, output *lockedBuffer, isFast bool) {
	s.t.Helper()
	cmd := s.cmd(s.t.Context(), "fleet", "exec", "box", "--", "sh", "-c", script)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	output = new(lockedBuffer)
	cmd.Stdout = output
	input, err := cmd.StdinPipe()
	s.check(err)

	began := time.Now()
	s.check(cmd.Start())
	s.screen(output, "ready")
	return cmd.Wait, input, output, runsItself(cmd) || late(began)
}

func (s scripts) lateInputArrives() {
	for _, state := range []string{"no mux runs", "the mux runs"} {
		wait, input, output, isFast := s.startWithIdlePipe("echo ready; cat >app.conf")
		io.WriteString(input, state)
		input.Close()
		if err := wait(); err != nil || s.sh(s.h, "dana", "cat app.conf") != state {
			s.t.Errorf("%s: the input did not arrive: %v, %s", state, err, output.String())
		}
		if state == "the mux runs" && !isFast {
			s.t.Error("the idle pipe has cost the fast path")
		}
	}

	wait, input, _, _ := s.startWithIdlePipe("echo ready")
	defer input.Close()
	if err := wait(); err != nil {
		s.t.Errorf("a command that ignores its idle pipe: %v", err)
	}
}

func (s scripts) worksWithoutRuntimeDirectory() {
	lock := s.dir + "/run/fleet/script.lock"
	os.Remove(lock)
	s.check(os.MkdirAll(lock, 0o700))
	defer os.Remove(lock)

	s.wantLogins(2, "fleet exec box -- true; fleet exec box -- true")
}

func (s scripts) updatesNoAgent() {
	newer := s.otherArtifact("8.4.0", s.agentdVersion("8.4.0"))
	s.env = append(s.env, "FLEET_ARTIFACT_DIR="+newer.dir)
	s.job("fleet exec box -- true; fleet sessions box")
	s.awaitCheckIn("box")
	if m := s.mux(); len(m.Connections) != 1 || len(m.Connections[0].AgentUpdates) > 0 {
		s.t.Errorf("want a connection without an update, got %+v", m)
	}
}

func (s scripts) ansibleLogsInOnce() {
	s.saveScript("inventory.ini", "box\n")
	s.saveScript("site.yml", "[{hosts: all, gather_facts: false, tasks: [{copy: content=played dest=~/played}, {ping: }]}]")
	s.wantLogins(1, "export ANSIBLE_SSH_ARGS=-oControlPath=none; "+s.ansibleRecipe())
	s.sh(s.h, "dana", "grep -q played played")
}
