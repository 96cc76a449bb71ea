package session

import (
	"errors"
	"fmt"

	"fleet.example/fleet/agentd/shim"
)

// WorkspaceOf returns the workspace in which a session runs, or "".
func (m *Manager) WorkspaceOf(id string) (string, error) {
	r, err := m.load(id)
	if err != nil {
		return "", err
	}
	return r.Workspace, nil
}

// CountRunningByWorkspace returns the number of running sessions for each workspace. A session is considered running
// unless it is known to have ended.
func (m *Manager) CountRunningByWorkspace() (map[string]int, error) { return m.countByWorkspace(false) }

// CountUsingWorkspace returns the number of sessions that still use a workspace: the running sessions, and the
// ended sessions whose session host is still sending output.
func (m *Manager) CountUsingWorkspace(workspace string) (int, error) {
	n, err := m.countByWorkspace(true)
	return n[workspace], err
}

// countByWorkspace counts the running sessions of each workspace. If `sending` is true, it also counts
// sessions that have ended but whose session host is alive. If a record cannot be read, its session could
// belong to any workspace, so countByWorkspace returns an error.
func (m *Manager) countByWorkspace(sending bool) (map[string]int, error) {
	ids, err := m.ids()
	if err != nil {
		return nil, err
	}

	n := map[string]int{}
	for _, id := range ids {
		dir := m.dirOf(id)
		if _, err := shim.ReadExit(dir); err == nil && !sending {
			continue
		}

		if state := shim.HostStateOf(dir); state == shim.StateGone && !m.isStarting(id) {
			continue
		}

		r, err := m.load(id)
		if errors.Is(err, ErrNotFound) {
			continue // the session was just removed, or is not created yet
		}
		if err != nil {
			return nil, fmt.Errorf("cannot determine the workspace of session %s: %w", id, err)
		}
		n[r.Workspace]++
	}

	return n, nil
}

func (m *Manager) isStarting(id string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.startingIDs[id]
}

// DeleteByWorkspace deletes the sessions of a workspace. Their session hosts must have exited.
func (m *Manager) DeleteByWorkspace(workspace string) error {
	ids, err := m.ids()
	if err != nil {
		return err
	}

	var errs []error
	for _, id := range ids {
		if r, err := m.load(id); err != nil || r.Workspace != workspace {
			continue
		}
		m.logEndActivity(id)
		errs = append(errs, m.remove(id))
	}

	return errors.Join(errs...)
}
