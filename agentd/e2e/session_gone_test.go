//go:build integration

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// startInWorkspace starts a session in a new workspace and waits until it has written a file
// there.
func (m *machine) startInWorkspace(t *testing.T) (*agentclient.Client, *wire.Workspace, *wire.Session) {
	t.Helper()
	c := m.client()
	ws, err := c.CreateWorkspace(ctx(t), wire.WorkspaceRequest{Name: "task"})
	if err != nil {
		t.Fatal(err)
	}

	s, err := c.CreateSession(ctx(t), wire.SessionRequest{Workspace: "task", Argv: []string{"sh", "-c", "echo work >file; exec sleep 1000"}})
	if err != nil {
		t.Fatal(err)
	}

	m.waitFor("some work", func() bool { b, _ := os.ReadFile(ws.Path + "/file"); return string(b) == "work\n" })
	return c, ws, s
}

func refusedWith(err error, code string) bool {
	return fault.Of(err) != nil && fault.Of(err).Code == code
}

// If a session host is killed, the workspace keeps its files, and the next session can use
// it.
func TestKilledSessionHostLeavesWorkspaceUsable(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	c, ws, s := m.startInWorkspace(t)
	m.killSessionHosts()
	m.waitFor("the session to be gone", func() bool {
		one, err := c.Session(ctx(t), s.ID)
		return err == nil && one.State == wire.SessionGone
	})

	var out strings.Builder
	if _, exit, err := c.RunSession(ctx(t), wire.SessionRequest{Workspace: "task", Argv: []string{"cat", "file"}},
		agentclient.Attachment{Stdout: &out}); err != nil || exit.Code != 0 || out.String() != "work\n" {
		t.Errorf(`Run: got exit %+v, error %v, output %q; want exit code 0, output "work\n" and no error`, exit, err, out.String())
	}

	if _, err := c.RemoveWorkspace(ctx(t), "task", wire.RemoveWorkspaceRequest{}); err != nil {
		t.Error(err)
	}

	for _, gone := range []string{ws.Path, m.data + "/sessions/" + s.ID} {
		if _, err := os.Lstat(gone); !os.IsNotExist(err) {
			t.Errorf("%s still exists after its workspace was removed: %v", gone, err)
		}
	}
}

// The system can reuse the PID of a killed session host. The new process must not be taken for the
// session host, and must not get a signal.
func TestReusedPIDIsNotSignalled(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	c, _, s := m.startInWorkspace(t)
	m.killSessionHosts()

	other := exec.Command("sleep", "1000")
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { other.Process.Kill(); other.Wait() }()

	if err := os.WriteFile(m.data+"/sessions/"+s.ID+"/lock", fmt.Appendln(nil, other.Process.Pid), 0o600); err != nil {
		t.Fatal(err)
	}

	m.waitFor("the session to be gone", func() bool {
		one, err := c.Session(ctx(t), s.ID)
		return err == nil && one.State == wire.SessionGone
	})

	if _, err := c.Signal(ctx(t), s.ID, "KILL"); !refusedWith(err, wire.CodeConflict) {
		t.Errorf("a signal to it: %v", err)
	}
	if err := other.Process.Signal(syscall.Signal(0)); err != nil {
		t.Errorf("the other process: %v", err)
	}
}

// A session host whose state cannot be determined may still be alive. Its session is therefore not reported as gone,
// and nothing that the session could need is deleted.
func TestUnclearSessionIsNotTreatedAsGone(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	c, ws, s := m.startInWorkspace(t)
	lock := m.data + "/sessions/" + s.ID + "/lock"
	if err := os.Rename(lock, lock+".away"); err != nil {
		t.Fatal(err)
	}

	if err := os.Symlink("lock", lock); err != nil { // a symlink loop, which cannot be opened
		t.Fatal(err)
	}

	socket := m.run + "/" + s.ID + ".sock"
	if err := os.Rename(socket, socket+".away"); err != nil {
		t.Fatal(err)
	}

	if one, err := c.Session(ctx(t), s.ID); err != nil || one.State != wire.SessionUnclear {
		t.Errorf("Session: got one %+v, error %v; want one.State = wire.SessionUnclear and no error", one, err)
	}
	if _, err := c.Signal(ctx(t), s.ID, "TERM"); !refusedWith(err, wire.CodeCannotTell) {
		t.Errorf("signal: %v", err)
	}
	if _, err := c.RemoveWorkspace(ctx(t), "task", wire.RemoveWorkspaceRequest{}); !refusedWith(err, wire.CodeWorkspaceBusy) {
		t.Errorf("remove workspace: %v", err)
	}

	if _, err := os.Stat(ws.Path + "/file"); err != nil {
		t.Error(err)
	}

	for _, back := range []string{lock, socket} {
		if err := os.Rename(back+".away", back); err != nil {
			t.Fatal(err)
		}
	}

	if one, err := c.Session(ctx(t), s.ID); err != nil || one.State != wire.SessionRunning {
		t.Errorf("after the lock is readable again: %+v, %v", one, err)
	}
}
