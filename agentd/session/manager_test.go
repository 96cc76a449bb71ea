package session

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/account"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// newManager returns a manager whose session hosts run a shell script. The script has the
// session's configuration in $c, reports to agentd on descriptor 3, and exits.
func newManager(t *testing.T, script string) *Manager {
	dir := t.TempDir()
	program := filepath.Join(dir, "shim")
	if err := os.WriteFile(program, []byte("#!/bin/sh\nPATH=/usr/bin:/bin\nread -r c || exit 0\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}

	m := &Manager{SessionsDir: filepath.Join(dir, "sessions"), RuntimeDir: dir, ShimPath: program, Getenv: func(string) string { return "" },
		Account: account.Account{Home: "/"}, MachineID: func() string { return "" }, Log: hclog.NewNullLogger()}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); m.ReapHostsLoop(ctx) }()
	t.Cleanup(func() {
		m.Close()
		cancel()
		<-done
	})

	return m
}

// statfs(2) does not show a quota, so only the session host finds out that its files do not fit.
func TestSessionMovesToReserveIfQuotaEndsDuringStart(t *testing.T) { // R34
	m := newManager(t, `case $c in */reserve/*) printf + ;; *) printf '%s' '-cannot write lock: `+syscall.EDQUOT.Error()+`' ;; esac >&3`)
	if err := os.Chmod(m.RuntimeDir, 0o700); err != nil {
		t.Fatal(err)
	}
	id, err := m.Create(t.Context(), wire.SessionRequest{Argv: []string{"true"}})
	if left, _ := os.ReadDir(m.SessionsDir); err != nil || !m.isInFallback(m.dirOf(id)) || len(left) > 0 {
		t.Errorf("error %v, directory %s, left on the disk: %v", err, m.dirOf(id), left)
	}
}

// If the first attempt to list the sessions fails, a later call of RunningCount lists them.
func TestRunningSessionsAreFoundAfterFailedListing(t *testing.T) { // R34
	m := &Manager{SessionsDir: filepath.Join(t.TempDir(), "sessions")}
	if err := os.WriteFile(m.SessionsDir, nil, 0o600); err != nil { // a file in place of the directory, so that listing fails
		t.Fatal(err)
	}

	if n := m.RunningCount(); n != 0 {
		t.Fatalf("RunningCount: got %v, want 0", n)
	}

	dir := filepath.Join(m.SessionsDir, wire.NewSessionID())
	if err := errors.Join(os.Remove(m.SessionsDir), os.MkdirAll(dir, 0o700)); err != nil {
		t.Fatal(err)
	}

	lock, err := os.Create(filepath.Join(dir, shim.LockFile))
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()

	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	if n := m.RunningCount(); n != 1 {
		t.Errorf("%d sessions are running, want 1", n)
	}
}

// The start of a session continues if its client disconnects, and does not count as a failed start.
func TestClientDisconnectDuringStartIsNoFailure(t *testing.T) { // R30
	m := newManager(t, `echo >"${0%/*}/starting"; read -r x <"${0%/*}/continue"; printf + >&3`)
	pipe := func(name string) *os.File {
		path := filepath.Join(m.RuntimeDir, name)
		if err := syscall.Mkfifo(path, 0o600); err != nil {
			t.Fatal(err)
		}
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		f.SetDeadline(time.Now().Add(time.Minute))
		return f
	}

	starting, proceed := pipe("starting"), pipe("continue")
	ctx, disconnect := context.WithCancel(t.Context())
	defer disconnect()

	go func() {
		starting.Read(make([]byte, 1))
		disconnect()
		proceed.WriteString("\n")
	}()

	id, err := m.Create(ctx, wire.SessionRequest{Argv: []string{"true"}})
	if f := m.UnusableBlocker(); err != nil || f != nil || ctx.Err() == nil {
		t.Fatalf("Create: got error %v, %+v, %v; want a canceled context but no failure", err, f, ctx.Err())
	}

	if _, err := os.Stat(filepath.Join(m.SessionsDir, id, recordFile)); err != nil {
		t.Error(err)
	}
}

// Concurrent requests for one ID start one session, and all of them succeed.
func TestConcurrentRequestsForOneIDStartOneSession(t *testing.T) { // R34
	m := newManager(t, `dir=${c#*'"dir":"'}; dir=${dir%%'"'*}; echo >>"$dir/started"; printf + >&3`)
	for range 5 {
		id := wire.NewSessionID()
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				if got, err := m.Create(t.Context(), wire.SessionRequest{ID: id, Argv: []string{"true"}}); got != id || err != nil {
					t.Errorf("Create: got %v, error %v; want %v and no error", got, err, id)
				}
			})
		}

		wg.Wait()
		if b, err := os.ReadFile(filepath.Join(m.SessionsDir, id, "started")); string(b) != "\n" {
			t.Fatalf("record of starts: got %q, error %v; want exactly one", b, err)
		}
	}

	if f := m.UnusableBlocker(); f != nil {
		t.Errorf("UnusableBlocker: got %+v, want nil", f)
	}
}

// A failed start must leave no files, because the next request can use the same ID.
func TestFailedStartLeavesNoFiles(t *testing.T) { // R30
	m := newManager(t, "printf '%s' -no >&3")
	id := wire.NewSessionID()
	for range 2 {
		_, err := m.Create(t.Context(), wire.SessionRequest{ID: id, Argv: []string{"true"}})
		if err == nil || errors.Is(err, ErrHostStateUnknown) || m.UnusableBlocker() == nil {
			t.Fatal("the session host reported an error:", err)
		}
		if left, err := os.ReadDir(m.SessionsDir); len(left) > 0 || err != nil {
			t.Fatalf("os.ReadDir(m.SessionsDir): got left %v, error %v; want empty left and no error", left, err)
		}
	}

	before := *m.lastStartFailure.Load()
	before.at = before.at.Add(-failureExpiry)
	m.lastStartFailure.Store(&before)
	if f := m.UnusableBlocker(); f != nil {
		t.Errorf("an old failure still counts: %+v", f)
	}
}

// A session host that has taken the lock keeps its session, even if it then reports an error. The
// next request for the same ID finds the session.
func TestLateSessionHostKeepsItsSession(t *testing.T) { // R34
	tier.NeedLinux(t) // the script uses flock(1)
	m := newManager(t, `dir=${c#*'"dir":"'}; dir=${dir%%'"'*}; exec 9>"$dir/lock"; flock 9; echo $$ >"$dir/pid"; printf '%s' -late >&3; exec sleep 1000 3>&-`)
	req := wire.SessionRequest{ID: wire.NewSessionID(), Argv: []string{"true"}}
	if _, err := m.Create(t.Context(), req); !errors.Is(err, ErrHostStateUnknown) {
		t.Fatalf("Create: got %v, want ErrHostStateUnknown", err)
	}
	t.Cleanup(func() {
		b, _ := os.ReadFile(filepath.Join(m.SessionsDir, req.ID, "pid"))
		if pid, err := strconv.Atoi(strings.TrimSpace(string(b))); err == nil && pid > 1 {
			syscall.Kill(pid, syscall.SIGKILL)
		}
	})

	if id, err := m.Create(t.Context(), req); id != req.ID || err != nil {
		t.Errorf("Create: got %q, error %v; want id %v and no error", id, err, req.ID)
	}
}

func TestExitedSessionHasExitCode(t *testing.T) {
	for _, c := range []struct {
		name string
		info frame.InfoAnswer
		want string
	}{
		{"running", frame.InfoAnswer{State: wire.SessionRunning}, wire.SessionRunning},
		{"exited", frame.InfoAnswer{State: wire.SessionExited, Exit: &wire.SessionExit{Code: 3}}, wire.SessionExited},
		{"older session host", frame.InfoAnswer{State: wire.SessionExited}, wire.SessionRunning},
	} {
		s := wire.Session{State: wire.SessionRunning}
		applyInfo(&s, &c.info)
		if s.State != c.want || s.Exit != c.info.Exit {
			t.Errorf("%s: got %s with exit %v, want %s with %v", c.name, s.State, s.Exit, c.want, c.info.Exit)
		}
	}
}
