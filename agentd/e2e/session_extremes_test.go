//go:build integration

package e2e

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// endless is input without an end.
type endless struct{ read atomic.Int64 }

func (e *endless) Read(p []byte) (int, error) {
	e.read.Add(int64(len(p)))
	return len(p), nil
}

// The client gets a command's exit status and all of its output, even if the command closes or ignores its input and
// output.
func TestUnusualCommandsEndNormally(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	c := m.client()

	big := map[string]string{}
	for i := range 10 {
		big[fmt.Sprintf("BIG%d", i)] = strings.Repeat("e", 100_000)
	}

	for _, x := range []struct {
		name   string
		script string
		env    map[string]string
		stdin  io.Reader
		out    string
		code   int
	}{
		{name: "a mebibyte of environment", script: `printf %s "$BIG0$BIG1$BIG2$BIG3$BIG4$BIG5$BIG6$BIG7$BIG8$BIG9" | wc -c`, env: big, out: "1000000\n"},
		{
			name:   "variables with invalid UTF-8",
			script: `printf %s "$ODD"`,
			env:    map[string]string{"ODD": "\xff\xc0\xaf\xed\xa0\x80"},
			out:    "\xff\xc0\xaf\xed\xa0\x80",
		},
		{name: "output with invalid UTF-8 and NUL bytes", script: `printf '\377\000\300\257'`, out: "\xff\x00\xc0\xaf"},
		{name: "closed output", script: `echo before; exec >&- 2>&- <&-; exit 4`, out: "before\n", code: 4},
		{name: "unread stdin", script: `echo here; exit 5`, stdin: &endless{}, out: "here\n", code: 5},
		{name: "closed stdin", script: `exec <&-; echo here; exit 6`, stdin: &endless{}, out: "here\n", code: 6},
	} {
		t.Run(x.name, func(t *testing.T) {
			var out bytes.Buffer
			_, exit, err := c.RunSession(ctx(t), wire.SessionRequest{Argv: []string{"sh", "-c", x.script}, Env: x.env},
				agentclient.Attachment{Stdin: x.stdin, Stdout: &out})
			if err != nil || exit.Code != x.code || exit.SessionHostGone || out.String() != x.out {
				t.Errorf("RunSession: got exit %+v, error %v, output %.100q; want the exit code and output of this case", exit, err, out.String())
			}
		})
	}
}

// If a command does not read its input, the client stops sending once frame.MaxInputWindow bytes are unacknowledged.
func TestUnreadInputIsLimited(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	c := m.client()
	in, held := &endless{}, make(chan string, 1)
	done := make(chan error, 1)

	go func() {
		_, exit, err := c.RunSession(ctx(t), wire.SessionRequest{Argv: []string{"sh", "-c", "echo up; exec sleep 1000"}},
			agentclient.Attachment{Stdin: in, Stdout: firstOutput(held)})
		if err == nil && exit.Signal != "KILL" {
			err = fmt.Errorf("%+v", exit)
		}
		done <- err
	}()

	<-held
	last := int64(-1)
	m.waitFor("the input to stop", func() bool {
		now := in.read.Load()
		still := now == last && now > 0
		last = now
		return still
	})

	if last > 16<<20 {
		t.Errorf("%d bytes were read from the client", last)
	}

	list, err := c.Sessions(ctx(t))
	if err != nil || len(list.Sessions) != 1 {
		t.Fatalf("Sessions: got list %v, error %v; want 1 entry in list.Sessions and no error", list, err)
	}

	if _, err := c.Signal(ctx(t), list.Sessions[0].ID, "KILL"); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// firstOutput receives the first output of a command.
type firstOutput chan string

func (s firstOutput) Write(p []byte) (int, error) {
	select {
	case s <- string(p):
	default:
	}
	return len(p), nil
}

// Only SIGKILL ends a command that ignores all other signals.
func TestKillEndsCommandThatIgnoresSignals(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	c := m.client()
	up := make(firstOutput, 1)

	s, err := c.CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"sh", "-c", "trap '' TERM INT HUP QUIT; echo up; while :; do sleep 0.1; done"}})
	if err != nil {
		t.Fatal(err)
	}

	done := make(chan string, 1)
	go func() {
		exit, _, err := c.Attach(ctx(t), s.ID, 0, agentclient.Attachment{Stdout: up})
		done <- fmt.Sprint(err, " ", exit != nil && exit.Signal == "KILL")
	}()

	<-up
	for _, sig := range []string{"TERM", "INT", "HUP", "QUIT"} {
		if _, err := c.Signal(ctx(t), s.ID, sig); err != nil {
			t.Fatal(err)
		}
	}

	if one, err := c.Session(ctx(t), s.ID); err != nil || one.State != wire.SessionRunning {
		t.Fatalf("Session: got one %v, error %v; want one.State = wire.SessionRunning and no error", one, err)
	}
	if _, err := c.Signal(ctx(t), s.ID, "KILL"); err != nil {
		t.Fatal(err)
	}
	if got := <-done; got != "<nil> true" {
		t.Errorf(`got %q, want "<nil> true"`, got)
	}
}

// The session ends although a background process keeps its output open.
func TestBackgroundProcessDoesNotKeepSessionOpen(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	var out bytes.Buffer
	_, exit, err := m.client().RunSession(ctx(t), wire.SessionRequest{
		Argv: []string{"sh", "-c", "setsid sleep 1000 & echo $!; exit 3"},
	}, agentclient.Attachment{Stdout: &out})
	if pid, perr := strconv.Atoi(strings.TrimSpace(out.String())); perr != nil {
		t.Errorf("Atoi: got %q, want no perr", out.String())
	} else {
		defer syscall.Kill(pid, syscall.SIGKILL)
	}
	if err != nil || exit.Code != 3 || exit.SessionHostGone {
		t.Errorf("got exit %+v, error %v; want exit code 3, exit.SessionHostGone = false and no error", exit, err)
	}
}

// A command with too much output uses no more disk space than its limit. A client that attaches
// later learns how much output is missing.
func TestOutputOnDiskIsLimited(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	c := m.client()
	const limit, size = 4 << 20, 200 << 20
	s, err := c.CreateSession(ctx(t), wire.SessionRequest{
		Argv:  []string{"head", "-c", fmt.Sprint(size), "/dev/zero"},
		Spool: &wire.SpoolPolicy{LimitBytes: limit, OverflowPolicy: wire.SpoolDropOldest},
	})
	if err != nil {
		t.Fatal(err)
	}

	most := int64(0)
	m.waitFor("the end of the session", func() bool {
		out, _ := exec.Command("du", "-sB1", m.data+"/sessions/"+s.ID+"/spool").Output()
		var n int64
		fmt.Sscan(string(out), &n)
		most = max(most, n)
		one, err := c.Session(ctx(t), s.ID)
		return err == nil && one.State == wire.SessionExited
	})

	if most > 3*limit {
		t.Errorf("%d bytes on disk (limit %d)", most, limit)
	}

	var got counting
	missing := int64(0)
	exit, at, err := c.Attach(ctx(t), s.ID, 0, agentclient.Attachment{Stdout: &got, OnOutputLost: func(from, to int64) { missing += to - from }})
	if err != nil || exit.Code != 0 || at != size || missing == 0 || int64(got)+missing != size {
		t.Errorf("%+v, %v: got %d bytes, %d are missing, of %d", exit, err, got, missing, size)
	}
}

func TestExitReportsResourceUsageAndCoreDump(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	_, exit, err := m.client().RunSession(ctx(t), wire.SessionRequest{
		Argv: []string{"sh", "-c", "ulimit -c unlimited; i=0; while [ $i -lt 20000 ]; do i=$((i+1)); done; kill -SEGV $$"},
		Dir:  m.root,
	}, agentclient.Attachment{})
	if err != nil || exit.Signal != "SEGV" || exit.Code != 139 || exit.UserCPUS+exit.SystemCPUS <= 0 || exit.MaxRSS <= 0 {
		t.Fatalf("Run: got exit %+v, error %v; want SIGSEGV, code 139 and resource usage", exit, err)
	}

	var limit syscall.Rlimit
	pattern, _ := os.ReadFile("/proc/sys/kernel/core_pattern")
	if syscall.Getrlimit(syscall.RLIMIT_CORE, &limit); limit.Max > 0 && strings.HasPrefix(string(pattern), "core") && !exit.CoreDumped {
		t.Errorf("the core dump is not reported: %+v", exit)
	}
}

// Requests above the limit are refused with an error. The agent's memory stays small, and the agent
// recovers afterwards.
func TestThousandConcurrentSessionRequests(t *testing.T) { // R34
	m, _, _ := installed(t)
	m.start()
	c := m.client()
	var began, refused atomic.Int64
	var wg sync.WaitGroup

	slots := make(chan struct{}, 64) // limits the connections of this test
	for range 1000 {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			_, err := c.CreateSession(ctx(t), wire.SessionRequest{Argv: []string{"sleep", "1000"}})
			switch f := fault.Of(err); {
			case err == nil:
				began.Add(1)
			case f.ExitStatus == fault.Refused && strings.Contains(f.Msg, "too many running sessions"):
				refused.Add(1)
			default:
				t.Errorf("%v (%s)", err, f.Code)
			}
		})
	}

	wg.Wait()
	if began.Load() < 200 || began.Load()+refused.Load() != 1000 || refused.Load() == 0 {
		t.Errorf("%d started, %d were refused", began.Load(), refused.Load())
	}

	if rss := statusKiB(t, m.cmd.Process.Pid, "VmHWM"); rss > 96<<10 {
		t.Errorf("the agent uses %.0f KiB", rss)
	}

	list, err := c.Sessions(ctx(t))
	if err != nil || int64(len(list.Sessions)) != began.Load() {
		t.Fatalf("%d of %d sessions are listed: %v", len(list.Sessions), began.Load(), err)
	}

	for _, s := range list.Sessions {
		if _, err := c.Signal(ctx(t), s.ID, "KILL"); err != nil {
			t.Fatal(err)
		}
	}

	m.waitFor("a free session", func() bool {
		_, exit, err := c.RunSession(ctx(t), wire.SessionRequest{Argv: []string{"true"}}, agentclient.Attachment{})
		return err == nil && exit.Code == 0
	})
}
