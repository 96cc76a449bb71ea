package workspace

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// Clean runs the cleanup script and keeps the workspace, which stays usable. If the script fails, so does Clean.
// running() returns the number of sessions in the workspace. If there are any, the script does not run.
func (m *Manager) Clean(ctx context.Context, name string, env map[string]string, running func() (int, error)) (*wire.Workspace, error) {
	h := m.lockFor(name)
	defer m.release(name, h)
	h.Lock()
	defer h.Unlock()
	r, err := m.loadIdle(ctx, name, running)
	switch {
	case err != nil:
		return nil, err
	case r.Cleaned:
		return nil, wire.Refuse(wire.CodeConflict, "workspace %s is being removed", name)
	case r.Cleanup == "":
		return r.describe(), nil
	}
	tail, err := m.script(ctx, r, "cleanup", r.Cleanup, env)
	if notStarted := new(wire.Refusal); errors.As(err, &notStarted) {
		return nil, notStarted
	}
	if err != nil {
		return nil, wire.Refuse(wire.CodeWorkspaceFailed, "the cleanup script of workspace %s failed: %v%s", name, err, quoted(tail))
	}
	m.Log.Info("workspace cleaned", "workspace", name)
	return r.describe(), nil
}

// loadIdle returns the record of a workspace in which no session runs. The caller holds the workspace's lock.
func (m *Manager) loadIdle(ctx context.Context, name string, running func() (int, error)) (*record, error) {
	r, err := m.load(name)
	if err != nil {
		return nil, err
	}
	n, err := m.remaining(ctx, running)
	if err != nil {
		return nil, err
	}
	if n > 0 {
		return nil, wire.Refuse(wire.CodeWorkspaceBusy, "workspace %s is in use (sessions still running or sending output: %d)", name, n).WithHint("to list these sessions, run fleet sessions MACHINE --json")
	}
	return r, nil
}

// Unsaved lists the checkouts with work that exists only in the workspace. It looks at the workspace's directory and
// the directories directly in it, including checkouts that a session has made. It contacts no remote repository.
func (m *Manager) Unsaved(ctx context.Context, name string) (*wire.WorkspaceUnsaved, error) {
	r, err := m.load(name)
	if err != nil {
		return nil, err
	}
	dirs, err := checkoutsIn(r.Path)
	if err != nil {
		return nil, fmt.Errorf("cannot read the workspace's directory: %w", err)
	}
	unsaved := &wire.WorkspaceUnsaved{Checkouts: []wire.UnsavedCheckout{}}
	if len(dirs) == 0 {
		return unsaved, nil
	}
	g, err := m.git(ctx, r, nil)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, g.answerTimeout)
	defer cancel()
	for _, dir := range dirs {
		found := g.unsaved(ctx, dir)
		if found != (wire.UnsavedCheckout{Path: dir}) {
			unsaved.Checkouts = append(unsaved.Checkouts, found)
		}
	}
	return unsaved, nil
}

// checkoutsIn returns those of root and its subdirectories that are checkouts.
func checkoutsIn(root string) ([]string, error) {
	entries, err := os.ReadDir(root)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var dirs []string
	for _, e := range entries {
		at := filepath.Join(root, e.Name())
		if e.Name() == ".git" {
			dirs = append(dirs, root)
			continue
		}
		if _, err := os.Lstat(filepath.Join(at, ".git")); err == nil && e.IsDir() {
			dirs = append(dirs, at)
		}
	}
	return dirs, nil
}

// unsaved counts the work in one checkout that no remote branch has.
func (g *git) unsaved(ctx context.Context, dir string) wire.UnsavedCheckout {
	found := wire.UnsavedCheckout{Path: dir}
	ask := func(args ...string) string {
		out, tail, err := g.run(ctx, dir, append([]string{"--no-optional-locks"}, args...)...)
		if err != nil && found.Error == "" {
			found.Error = fmt.Sprintf("git %s failed: %v%s", args[0], err, quoted(tail))
		}
		return out
	}
	found.Uncommitted = strings.Count(ask("status", "--porcelain", "--untracked-files=normal"), "\n")
	found.Stashes = strings.Count(ask("stash", "list"), "\n")
	commits := ask("rev-list", "--count", "--ignore-missing", "HEAD", "--branches", "--not", "--remotes", "--")
	found.Unpushed, _ = strconv.Atoi(strings.TrimSpace(commits)) // if git has failed, found.Error says so
	return found
}
