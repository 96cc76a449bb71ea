//go:build integration

package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/wire"
)

// lastCheckIn returns the check-in that an agent has sent last in its only run. That is not always the last request of the
// plane, because one that the agent has cancelled can be recorded at any later time.
func lastCheckIn(t *testing.T, p *fakeplane.Plane) (last seen) {
	t.Helper()
	for _, s := range p.Seen() {
		if s.Path == wire.PathCheckIn && s.Mark.Seq > last.Mark.Seq {
			last = s
		}
	}
	if last.Path == "" {
		t.Fatal("the agent has sent no check")
	}
	return last
}

// isFromLaterRun matches the check-ins of every run of agentd except the first, which has sent `first`.
func isFromLaterRun(first seen) func(seen) bool {
	return func(s seen) bool { return s.Path == wire.PathCheckIn && s.Mark.AgentRunID != first.Mark.AgentRunID }
}

func TestOnlyStartRemovesLatch(t *testing.T) { // R11, R12, R29
	t.Parallel()
	m, p, _ := installed(t)
	svc := wire.ServiceRecord{Schema: wire.SchemaService, InstallScope: "user", Manager: "plain", DataDir: m.data, RuntimeDir: m.run,
		// The first run of this command only creates the directory "ignored" and starts nothing. This simulates a
		// service manager that has not yet noticed that the agent has exited.
		StartCommand: []string{
			"sh",
			"-c",
			fmt.Sprintf("mkdir %[3]s/ignored && exit; nohup %[1]s/current/agentd run --data %[1]s --runtime %[2]s >/dev/null 2>&1 & echo $! >%[3]s/pid",
				m.data, m.run, m.root),
		}}

	b, _ := json.Marshal(svc)
	if err := os.WriteFile(m.data+"/service.json", b, 0o600); err != nil {
		t.Fatal(err)
	}

	m.start()
	p.Await(t, "generation 2", isRotated)
	s, err := m.client().CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"sleep", "1000"}})
	if err != nil {
		t.Fatal(err)
	}

	out := m.must("", "stop", "--json")
	if exit := m.waitExit(); exit != 0 {
		t.Fatalf("exit %d", exit)
	}

	var st wire.AgentStatus
	if json.Unmarshal([]byte(out), &st) != nil || st.State != "stopped" || !st.StopLatched {
		t.Fatalf("status: got %s, want stopped and latched", out)
	}

	last := lastCheckIn(t, p)
	if r := last.Body.Lifecycle.StopReason; last.Body.Lifecycle.State != wire.ReportedStopping || r == nil || *r != wire.ReasonPerson {
		t.Fatalf("the last check says %+v", last.Body.Lifecycle)
	}

	// Running `agentd run` does not remove the latch, so agentd exits at once.
	for range 2 {
		m.launch()
		if exit := m.waitExit(); exit != 0 {
			t.Fatalf("with the latch agentd run exits %d", exit)
		}
	}

	if slices.ContainsFunc(p.Seen(), isFromLaterRun(last)) {
		t.Fatal("a latched agent made a check")
	}

	m.must("", "start")
	var pid int
	pb, _ := os.ReadFile(m.root + "/pid")
	fmt.Sscan(string(pb), &pid)
	if proc, err := os.FindProcess(pid); err == nil && pid > 1 {
		defer proc.Kill()
	}

	p.Await(t, "a check after start", func(s seen) bool { return isCheckIn(s) && isFromLaterRun(last)(s) })
	if one, err := m.client().Session(ctx(t), s.ID); err != nil || one.State != wire.SessionRunning { // R34
		t.Fatalf("Session: got one %+v, error %v; want one.State = wire.SessionRunning and no error", one, err)
	}

	m.client().Signal(ctx(t), s.ID, "KILL")
	m.must("", "stop")
}

func TestStopDuringStartupWorks(t *testing.T) { // R11, R29
	tier.NeedLinux(t)
	t.Parallel()
	m, p, _ := installed(t)

	// The test holds the data directory's lock, so that the starting agentd has to wait for it. While agentd waits,
	// it has already checked for the latch, but does not answer requests yet.
	lock, err := os.OpenFile(m.data+"/lock", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()

	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}

	m.launch()
	m.waitFor("the agent at the lock", func() bool {
		fds, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", m.cmd.Process.Pid))
		return slices.ContainsFunc(fds, func(fd string) bool { to, _ := os.Readlink(fd); return to == m.data+"/lock" })
	})

	stopped := make(chan string, 1)
	go func() {
		out, errOut, exit := m.agentd("", "stop", "--json")
		stopped <- fmt.Sprint(exit, errOut, out)
	}()

	m.waitFor("the latch", func() bool { _, err := os.Stat(m.data + "/latch"); return err == nil })
	lock.Close()
	if exit := m.waitExit(); exit != 0 {
		t.Errorf("exit %d", exit)
	}

	if said := <-stopped; !strings.HasPrefix(said, "0{") || !strings.Contains(said, `"stopped"`) {
		t.Errorf("agentd stop: %s", said)
	}

	p.Await(t, "a person's stop", func(s seen) bool {
		return s.Body.Lifecycle.State == wire.ReportedStopping && s.Body.Lifecycle.StopReason != nil && *s.Body.Lifecycle.StopReason == wire.ReasonPerson
	})
}

func TestStartUnlessStoppedKeepsLatch(t *testing.T) { // R29
	t.Parallel()
	m, _, _ := installed(t)

	// Simulate a person who stops the agent while it is being started.
	b, _ := json.Marshal(wire.ServiceRecord{Schema: wire.SchemaService, Manager: "plain",
		StartCommand: []string{"sh", "-c", fmt.Sprintf("a='%s/current/agentd'; d='--data %s --runtime %s'; $a stop $d; $a run $d", m.data, m.data, m.run)}})
	if err := os.WriteFile(m.data+"/service.json", b, 0o600); err != nil {
		t.Fatal(err)
	}

	for _, when := range []string{"during the start", "before the start"} {
		if _, errOut, exit := m.agentd("", "start", "--unless-stopped"); exit != 9 || !strings.Contains(errOut, "stopped by a user") {
			t.Errorf("stopped %s: exit %d: %s", when, exit, errOut)
		}
		if s := m.status(); s.State != "stopped" || !s.StopLatched || s.PID != 0 {
			t.Errorf("stopped %s: %+v", when, s)
		}
	}
}

func TestStoppedAgentThatStaysUpSendsNoCheckIns(t *testing.T) { // R29
	t.Parallel()
	m, p, _ := installed(t)
	b, _ := json.Marshal(wire.ServiceRecord{Schema: wire.SchemaService, Manager: "respawn", StayIdleWhenStopped: true})
	if err := os.WriteFile(m.data+"/service.json", b, 0o600); err != nil {
		t.Fatal(err)
	}

	m.start()
	p.Await(t, "generation 2", isRotated)
	m.must("", "stop")
	last := p.Await(t, "the last check", func(s seen) bool { return s.Body.Lifecycle.State == wire.ReportedStopping })
	m.kill()
	m.start()
	if s := m.status(); s.State != "stopped" || !m.running() {
		t.Fatalf("status: got %+v, want state stopped while the agent keeps running", s)
	}

	if slices.ContainsFunc(p.Seen(), isFromLaterRun(last)) {
		t.Fatal("a stopped agent made a check")
	}

	m.must("", "start")
	p.Await(t, "a check after start", func(s seen) bool { return isCheckIn(s) && isFromLaterRun(last)(s) })
	if s := m.status(); s.State != "running" || s.StopLatched {
		t.Fatalf(`status: got %+v, want State = "running" and Latched = false`, s)
	}
}

func TestSignalMakesLaunchdRestartAgent(t *testing.T) { testSignalLeadsToRestart(t, "launchd") } // R29
func TestSignalMakesPlainRestartAgent(t *testing.T)   { testSignalLeadsToRestart(t, "plain") }   // R29

func testSignalLeadsToRestart(t *testing.T, manager string) {
	t.Parallel()
	m, _, _ := installed(t)
	b, _ := json.Marshal(wire.ServiceRecord{Schema: wire.SchemaService, Manager: manager})
	if err := errors.Join(os.WriteFile(m.data+"/service.json", b, 0o600), os.Symlink("run", m.data+"/guard.started")); err != nil {
		t.Fatal(err)
	}

	m.start()
	m.status()
	if exit := m.terminate(); exit != 143 {
		t.Errorf("after a signal: got exit code %d, want 143", exit)
	}
	if _, err := os.Lstat(m.data + "/guard.started"); err == nil {
		t.Error("the guard would count the exit as a crash")
	}

	m.start()
	m.must("", "stop")
	if exit := m.waitExit(); exit != 0 {
		t.Errorf("after agentd stop: got exit code %d, want 0", exit)
	}
}

func TestLastCheckInContainsReasonOfStop(t *testing.T) { // R11
	t.Parallel()
	for _, reason := range []string{wire.ReasonUpdate, wire.ReasonSignal} {
		m, p, _ := installed(t)
		m.start()
		p.Await(t, "generation 2", isRotated)
		if reason != wire.ReasonSignal {
			if _, err := m.client().Stop(ctx(t), reason); err != nil {
				t.Fatal(err)
			}
		}

		if exit := m.terminate(); exit != 0 {
			t.Fatalf("exit %d", exit)
		}
		if l := lastCheckIn(t, p).Body.Lifecycle; l.StopReason == nil || *l.StopReason != reason {
			t.Fatalf("%+v, want %s", l, reason)
		}
	}
}

func TestRestartKeepsProcessAndSessions(t *testing.T) { // R29, R34
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	first := p.Await(t, "generation 2", isRotated)
	c := m.client()
	s, err := c.CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"cat"}, OpenStdin: true})
	if err != nil {
		t.Fatal(err)
	}

	if _, err := c.Restart(ctx(t)); err != nil {
		t.Fatal(err)
	}

	p.Await(t, "the restart", func(s seen) bool {
		return s.Body.Lifecycle.StopReason != nil && *s.Body.Lifecycle.StopReason == wire.ReasonRestart
	})
	p.Await(t, "a check of another instance", func(s seen) bool { return isCheckIn(s) && s.Mark.AgentRunID != first.Mark.AgentRunID })
	if !m.running() {
		t.Fatal("the process ended")
	}

	var out bytes.Buffer
	exit, _, err := c.Attach(ctx(t), s.ID, 0, agentclient.Attachment{Stdin: strings.NewReader("still here"), Stdout: &out})
	if err != nil || exit.Code != 0 || out.String() != "still here" {
		t.Fatalf(`Attach: got exit %+v, error %v, output %q; want exit code 0, output "still here" and no error`, exit, err, out.String())
	}
}

func TestSecondAgentIsRefused(t *testing.T) {
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "a check", isCheckIn)
	_, errOut, exit := m.agentd("", "run")
	if exit != 9 || !strings.Contains(errOut, "another agentd") {
		t.Fatalf("exit %d: %s", exit, errOut)
	}
	if s := m.status(); s.State != "running" || s.PID != m.cmd.Process.Pid {
		t.Fatalf(`status: got %+v, want State = "running" and PID = %v`, s, m.cmd.Process.Pid)
	}
}

// After a restart in place, agentd uses the account's umask and reaps the processes that the
// previous program started.
func TestRestartKeepsUmaskAndReapsChildren(t *testing.T) { // R34
	tier.NeedLinux(t)
	old := syscall.Umask(0o027)
	m, _, _ := installed(t)
	m.start()
	syscall.Umask(old)
	c := m.client()

	umask := func() string {
		var out bytes.Buffer
		if _, _, err := c.RunSession(ctx(t), wire.SessionRequest{Argv: []string{"sh", "-c", "umask"}}, agentclient.Attachment{Stdout: &out}); err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(out.String())
	}

	if got := umask(); got != "0027" {
		t.Fatal("umask", got)
	}

	s, err := c.CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"sleep", "1000"}})
	if err != nil {
		t.Fatal(err)
	}

	for range 2 {
		before := m.status().StartedAt
		if _, err := c.Restart(ctx(t)); err != nil {
			t.Fatal(err)
		}
		m.waitFor("the restart", func() bool {
			out, _, exit := m.agentd("", "status", "--json")
			var now wire.AgentStatus
			return exit == 0 && json.Unmarshal([]byte(out), &now) == nil && now.StartedAt != nil && !now.StartedAt.Equal(before.Time)
		})
	}

	if got := umask(); got != "0027" {
		t.Errorf("umask %s after a restart", got)
	}
	if _, err := c.Signal(ctx(t), s.ID, "KILL"); err != nil {
		t.Fatal(err)
	}

	m.waitFor("the zombies to be reaped", func() bool {
		stats, _ := filepath.Glob("/proc/[0-9]*/stat")
		for _, f := range stats {
			b, _ := os.ReadFile(f)
			_, rest, _ := strings.Cut(string(b), ") ")
			if f := strings.Fields(rest); len(f) > 1 && f[0] == "Z" && f[1] == strconv.Itoa(m.cmd.Process.Pid) {
				return false
			}
		}
		return true
	})
}

func TestConnectionsSucceedDuringRestart(t *testing.T) { // R4, R29
	tier.NeedLinux(t)
	t.Parallel()
	m, p, _ := installed(t)
	if err := os.WriteFile(m.data+"/listen", []byte("127.0.0.1:0\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	m.start()
	p.Await(t, "a check", isCheckIn)
	var port string
	m.waitForStatus("the loopback port", func(s wire.AgentStatus) bool { port = s.ListenAddr; return port != "" })

	stop := make(chan struct{})
	var asked, kept atomic.Int64
	var wg sync.WaitGroup

	hammer := func(network, addr string, want int, wait func()) {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				resp, err := getStatus(network, addr, "fa_nobody", wait)
				if err != nil || resp.StatusCode != want {
					t.Errorf("%s %s: getStatus: got resp %v, error %v; want status %v and no error", network, addr, resp, err, want)
					return
				}
				asked.Add(1)
			}
		})
	}

	for range 3 {
		hammer("unix", m.run+"/mint.sock", 200, nil)
		hammer("unix", m.run+"/agent.sock", 401, nil)
	}

	// Some connections are opened before a restart and used after it, like the connections that the
	// mux keeps ready.
	restarted := make([]chan struct{}, 4)
	for i := range restarted {
		restarted[i] = make(chan struct{})
	}

	connected := make(chan struct{}, 64)
	for i := range restarted {
		for _, at := range [][2]string{{"unix", m.run + "/mint.sock"}, {"unix", m.run + "/agent.sock"}, {"tcp", port}} {
			wg.Go(func() {
				resp, err := getStatus(at[0], at[1], "fa_nobody", func() { connected <- struct{}{}; <-restarted[i] })
				if err != nil || resp.StatusCode != 401 && resp.StatusCode != 200 {
					t.Errorf("connection from before restart %d to %s: %v %v", i, at, resp, err)
				}
				kept.Add(1)
			})
			<-connected
		}
	}

	for i := range restarted {
		before := m.status()
		if _, err := m.client().Restart(ctx(t)); err != nil {
			t.Error(err)
			close(restarted[i])
			continue
		}
		m.waitForStatus("another program", func(s wire.AgentStatus) bool { return s.StartedAt.After(before.StartedAt.Time) })
		close(restarted[i])
	}

	close(stop)
	wg.Wait()
	if asked.Load() < 20 || kept.Load() != 12 {
		t.Errorf("%d requests and %d delayed requests", asked.Load(), kept.Load())
	}

	m.waitForStatus("the same port", func(s wire.AgentStatus) bool { return s.ListenAddr == port })
	// The restarts must not leak file descriptors.
	m.waitFor("at most 12 open sockets", func() bool {
		fds, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", m.cmd.Process.Pid))
		if err != nil {
			t.Fatal(err)
		}

		sockets := 0
		for _, f := range fds {
			to, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%s", m.cmd.Process.Pid, f.Name()))
			if strings.HasPrefix(to, "socket:") {
				sockets++
			}
		}

		return sockets <= 12
	})
}
