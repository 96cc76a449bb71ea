//go:build integration

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// createBlockedWorkspace creates a workspace whose prepare script waits. started() returns how
// often the script has started, and proceed() lets it continue.
func (m *machine) createBlockedWorkspace(t *testing.T) (started func() int, proceed func()) {
	t.Helper()
	ws, err := m.client().CreateWorkspace(ctx(t), wire.WorkspaceRequest{Name: "task", PrepareScript: "echo x >>began; echo >gate"})
	if err != nil {
		t.Fatal(err)
	}

	gate := filepath.Join(ws.Path, "gate")
	if err := syscall.Mkfifo(gate, 0o600); err != nil {
		t.Fatal(err)
	}

	return func() int {
			b, _ := os.ReadFile(filepath.Join(ws.Path, "began"))
			return strings.Count(string(b), "x")
		}, func() {
			if _, err := os.ReadFile(gate); err != nil {
				t.Error(err)
			}
		}
}

// A client that lost its connection repeats its request while the prepare script runs. Both
// requests get the same session.
func TestRepeatedRequestJoinsSessionBeingPrepared(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	started, proceed := m.createBlockedWorkspace(t)
	req := wire.SessionRequest{ID: wire.NewSessionID(), Workspace: "task", Argv: []string{"sh", "-c", "echo ran >>ran; exit 4"}}

	exits := make(chan int, 2)
	for range cap(exits) {
		go func() {
			id, exit, err := m.client().RunSession(ctx(t), req, agentclient.Attachment{})
			if err != nil || id != req.ID {
				t.Errorf("RunSession: got %q, error %v; want id %v and no error", id, err, req.ID)
				exits <- -1
				return
			}
			exits <- exit.Code
		}()
	}

	m.waitFor("the script", func() bool { return started() == 1 })
	proceed()
	for range cap(exits) {
		if code := <-exits; code != 4 {
			t.Errorf("exit code %d", code)
		}
	}

	if n := started(); n != 1 {
		t.Errorf("prepared %d times", n)
	}
}

// Preparing a workspace defers an update. If the machine drains in the meantime, the session
// does not start.
func TestPreparingDefersUpdates(t *testing.T) { // R4
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	started, proceed := m.createBlockedWorkspace(t)
	ended := make(chan error, 1)
	go func() {
		_, _, err := m.client().RunSession(ctx(t), wire.SessionRequest{Workspace: "task", Argv: []string{"true"}}, agentclient.Attachment{})
		ended <- err
	}()

	m.waitFor("the script", func() bool { return started() == 1 })
	if s := m.status(); s.BusyWorkspaces != 1 || s.ActiveSessions != 0 {
		t.Errorf("%d workspaces, %d sessions", s.BusyWorkspaces, s.ActiveSessions)
	}

	if _, err := m.client().SwitchVersion(ctx(t), wire.UpdateRequest{ArtifactHash: m.addVersion("a", "")}); fault.Of(err) == nil ||
		fault.Of(err).Code != wire.CodeDeferred {
		t.Errorf("an update during the preparation: %v", err)
	}
	if _, err := m.client().Drain(ctx(t)); err != nil {
		t.Fatal(err)
	}

	proceed()
	if err := <-ended; fault.Of(err) == nil || fault.Of(err).Code != wire.CodeDraining {
		t.Errorf("a session on a draining machine: %v", err)
	}

	if s := m.status(); s.BusyWorkspaces != 0 || s.ActiveSessions != 0 {
		t.Errorf("%d workspaces, %d sessions", s.BusyWorkspaces, s.ActiveSessions)
	}
}

// Removing a workspace deletes its sessions, even while a client still reads their output. Otherwise, a new workspace
// of the same name would inherit them.
func TestRemovingWorkspaceDeletesItsSessions(t *testing.T) { // R33
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	c := m.client()
	if _, err := c.CreateWorkspace(ctx(t), wire.WorkspaceRequest{Name: "task"}); err != nil {
		t.Fatal(err)
	}

	reader, err := c.StartSessionStream(ctx(t), wire.SessionRequest{Workspace: "task", Argv: []string{"head", "-c", "4194304", "/dev/zero"},
		FirstStreamBytes: frame.AppendJSON(nil, frame.Attach, frame.AttachRequest{})})
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()

	m.waitFor("the end", func() bool {
		s, err := c.Session(ctx(t), reader.SessionID)
		return err == nil && s.State == wire.SessionExited
	})

	removed := make(chan error, 1)
	go func() {
		_, err := c.RemoveWorkspace(ctx(t), "task", wire.RemoveWorkspaceRequest{})
		removed <- err
	}()

	// The removal waits while the session host is still sending output. It can finish at once if all output fits into
	// the connection's buffers.
	m.waitFor("the removal to begin or end", func() bool { return len(removed) == 1 || m.status().BusyWorkspaces == 1 })
	reader.Close()
	if err := <-removed; err != nil {
		t.Error(err)
	}

	if _, err := os.Lstat(m.data + "/sessions/" + reader.SessionID); !os.IsNotExist(err) {
		t.Errorf("the session's output still exists after its workspace was removed: %v", err)
	}
}
