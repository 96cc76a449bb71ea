package session

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/system/socket"
)

func TestListShowsNoOutdatedSessions(t *testing.T) {
	machine := "first"
	m := &Manager{SessionsDir: t.TempDir(), MachineID: func() string { return machine }}
	id := wire.NewSessionID()
	dir := filepath.Join(m.SessionsDir, id)

	end := func(code int) {
		t.Helper()
		exit, at := filepath.Join(dir, shim.ExitFile), time.Unix(int64(code), 0)
		err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700),
			os.WriteFile(filepath.Join(dir, recordFile), fmt.Appendf(nil, `{"id":%q}`, id), 0o600),
			os.WriteFile(exit, fmt.Appendf(nil, `{"code":%d}`, code), 0o600), os.Chtimes(exit, at, at))
		if err != nil {
			t.Fatal(err)
		}
	}

	expect := func(when, want string) {
		t.Helper()
		list, err := m.List(t.Context())
		got := ""
		for _, s := range list {
			got += fmt.Sprintf("%s %d", s.Machine, s.Exit.Code)
		}
		if err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", when, got, err, want)
		}
	}

	end(1)
	expect("at first", "first 1")
	machine = "second"
	expect("after a new admission", "second 1")
	end(2)
	expect("after another session with the same ID", "second 2")
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}

	expect("after the session was deleted", "")
}

// A session host reports the exit to its client before it writes the exit record. The client's next command can therefore
// find no record, and then query a host that finishes without responding.
func TestSessionIsExitedIfHostFinishesDuringQuery(t *testing.T) { // R34
	m := &Manager{SessionsDir: t.TempDir(), RuntimeDir: port.SocketDir(t), MachineID: func() string { return "" }}
	id := wire.NewSessionID()
	dir, err := m.makeDirIn(m.SessionsDir, record{ID: id})
	if err != nil {
		t.Fatal(err)
	}

	lock, err := os.Create(filepath.Join(dir, shim.LockFile))
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if err := filelock.TryLock(lock); err != nil {
		t.Fatal(err)
	}

	listener, err := socket.ListenPrivate(m.socketOf(dir))
	if err != nil {
		t.Fatal(err)
	}

	var host sync.WaitGroup
	host.Go(func() {
		query, err := listener.Accept()
		if err != nil {
			t.Errorf("the session host was not queried: %v", err)
			return
		}
		defer query.Close()

		// A real session host finishes in this order.
		if err := os.WriteFile(filepath.Join(dir, shim.ExitFile), []byte(`{"code":3}`), 0o600); err != nil {
			t.Error(err)
		}
		listener.Close()
		lock.Close()
	})

	s, err := m.Get(t.Context(), id)
	listener.Close()
	host.Wait()
	if err != nil || s.State != wire.SessionExited || s.Exit.Code != 3 {
		t.Errorf("Get: got %+v, %v; want a session that has exited with 3", s, err)
	}
}

func TestNameBelongsToOnePerson(t *testing.T) {
	m := &Manager{SessionsDir: t.TempDir(), RuntimeDir: t.TempDir(), MachineID: func() string { return "" }}
	id := wire.NewSessionID()
	m.markStarting(id)
	if _, err := m.makeDirIn(m.SessionsDir, record{ID: id, Name: "api", StartedBy: wire.Actor{Name: "dana"}}); err != nil {
		t.Fatal(err)
	}
	for person, want := range map[string]error{"dana": ErrNameTaken, "mo": nil, "": nil} {
		if err := m.checkNameIsFree(activitylog.WithActor(t.Context(), wire.Actor{Name: person}), "api"); err != want {
			t.Errorf("%q: got %v, want %v", person, err, want)
		}
	}
}
