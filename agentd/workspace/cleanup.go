package workspace

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/rmtree"
)

// RunCleanupScript runs the cleanup script and keeps the workspace, which stays usable. It returns an error if the script fails.
// countSessions() returns the number of sessions in the workspace. If there are any, the script does not run.
func (m *Manager) RunCleanupScript(ctx context.Context, name string, env map[string]string, countSessions func() (int, error)) (*wire.Workspace, error) {
	h := m.retainLockEntry(name)
	defer m.releaseLockEntry(name, h)

	h.Lock()
	defer h.Unlock()

	r, err := m.loadIfUnused(ctx, name, countSessions)
	switch {
	case err != nil:
		return nil, err
	case r.CleanedForRemoval:
		return nil, wire.NewRefusal(wire.CodeConflict, "workspace %s is being removed", name)
	case r.CleanupScript == "":
		return r.describe(), nil
	}

	tail, err := m.runWorkspaceScript(ctx, r, "cleanup", r.CleanupScript, env)
	if notStarted, ok := errors.AsType[*wire.Refusal](err); ok {
		return nil, notStarted
	}
	if err != nil {
		return nil, scriptFailedError("cleanup", name, err, tail)
	}

	m.Log.Info("workspace cleaned", "workspace", name)
	return r.describe(), nil
}

// loadIfUnused returns the record of a workspace in which no session runs. The caller holds the workspace's lock.
func (m *Manager) loadIfUnused(ctx context.Context, name string, countSessions func() (int, error)) (*record, error) {
	r, err := m.load(name)
	if err != nil {
		return nil, err
	}

	n, err := m.countSessionsAfterGrace(ctx, countSessions)
	if err != nil {
		return nil, err
	}
	if n > 0 {
		return nil, wire.NewRefusal(wire.CodeWorkspaceBusy, "workspace %s is in use (sessions still running or sending output: %d)", name, n).
			WithHint("to list these sessions, run fleet sessions MACHINE --json")
	}

	return r, nil
}

// Remove runs the cleanup script and deletes the workspace, or moves its directory aside. If the script
// fails, the result says so, and the removal continues. countSessions() returns the number of sessions in
// the workspace. If there are any, Remove changes nothing and returns an error. Remove calls
// forgetSessions() to delete the stored sessions before it deletes the record.
func (m *Manager) Remove(
	ctx context.Context, name string, req wire.RemoveWorkspaceRequest, countSessions func() (int, error), forgetSessions func() error,
) (*wire.WorkspaceRemoved, error) {
	h := m.retainLockEntry(name)
	defer m.releaseLockEntry(name, h)

	h.Lock()
	defer h.Unlock()

	r, err := m.loadIfUnused(ctx, name, countSessions)
	if err != nil {
		return nil, err
	}

	done := &wire.WorkspaceRemoved{Schema: wire.SchemaWorkspace, Name: name}
	if !r.CleanedForRemoval {
		_, err := os.Stat(r.Path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("cannot run the workspace's cleanup script: %w", err)
		}
		if err == nil && r.CleanupScript != "" {
			tail, err := m.runWorkspaceScript(ctx, r, "cleanup", r.CleanupScript, req.CleanupEnv)
			if ctx.Err() != nil {
				return nil, ctx.Err() // the client has disconnected and would not learn the result
			}
			if err != nil {
				done.CleanupError, done.CleanupOutputTail = err.Error(), tail
				m.Log.Warn("cleanup failed", "workspace", name) // omit the error, because it can contain paths (R39)
			}
		}

		r.CleanedForRemoval = true
		if err := m.save(r); err != nil && !wire.IsDiskFull(err) { // continue on a full disk, because the removal frees space
			return nil, err
		}
	}

	onlyIgnored := false
	if !req.DiscardUnsaved {
		done.Unsaved = m.findUnsaved(ctx, r)
		onlyIgnored = len(done.Unsaved) == 0 && m.mayHaveIgnoredFiles(ctx, r)
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}

	if onlyIgnored != r.OnlyIgnoredFiles && mayExist(r.Path) { // an interrupted removal may have moved the directory already
		r.OnlyIgnoredFiles = onlyIgnored
		if err := m.save(r); err != nil && !wire.IsDiskFull(err) { // without the mark, the files are kept as long as unsaved work
			return nil, err
		}
	}

	keptName := m.chooseKeptName(r)
	if len(done.Unsaved) > 0 || onlyIgnored {
		err = m.moveAside(ctx, r, keptPath(r, keptName))
	} else {
		err = rmtree.Remove(r.Path)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot remove the workspace: %w", err)
	}

	if err := forgetSessions(); err != nil {
		return nil, fmt.Errorf("cannot remove the workspace's sessions: %w", err)
	}
	if done.KeptDir, err = m.deleteOrRenameRecord(r, keptName); err != nil {
		return nil, fmt.Errorf("cannot remove the workspace record: %w", err)
	}

	m.Log.Info("workspace removed", "workspace", name)
	return done, nil
}

// exitDelay is how long Remove waits for session hosts that are about to exit. A session host exits shortly
// after its client has received the end of the session.
const exitDelay = 2 * time.Second

// countSessionsAfterGrace returns the number of sessions that still use a workspace. It first waits for sessions
// that are just ending, so that a client can remove the workspace right after its last session. The
// caller holds the workspace's lock, so no session can start.
func (m *Manager) countSessionsAfterGrace(ctx context.Context, countSessions func() (int, error)) (int, error) {
	for end := time.Now().Add(exitDelay); ; {
		n, err := countSessions()
		if err != nil {
			return 0, err
		}
		if n == 0 || time.Now().After(end) {
			return n, nil
		}

		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
	}
}
