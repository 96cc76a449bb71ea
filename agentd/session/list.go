package session

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

// maxConcurrentQueries is how many session hosts List queries concurrently.
const maxConcurrentQueries = 16

// exitedEntry is the cached description of an ended session. It is valid as long as the session's exit file is
// unchanged, because the session host writes that file last and only once.
type exitedEntry struct {
	session         wire.Session
	exitFileModTime time.Time // the modification time of the exit file
}

// List returns all sessions, newest first. It caches the entries for ended sessions, which no longer change.
func (m *Manager) List(ctx context.Context) ([]wire.Session, error) {
	ids, err := m.ids()
	if err != nil {
		return nil, err
	}

	var before map[string]*exitedEntry
	if p := m.exitedByID.Load(); p != nil {
		before = *p
	}

	ended := make(map[string]*exitedEntry, len(ids))
	out := make([]wire.Session, len(ids))
	machine := m.MachineID()
	caller := m.callingUserName(ctx)
	var wg sync.WaitGroup

	gate := make(chan struct{}, maxConcurrentQueries)
	for i, id := range ids {
		if e := m.describeExited(ctx, id, before[id]); e != nil {
			ended[id], out[i] = e, e.session
			out[i].Machine = machine // the cached machine ID is stale if the machine was admitted again
			out[i].OwnedByCaller = belongsTo(&e.session, caller)
			out[i].EndedUnread = e.session.EndedUnread && m.isUnread(id)
			continue
		}

		gate <- struct{}{}
		wg.Go(func() {
			defer func() { <-gate }()
			if s, err := m.Get(ctx, id); err == nil { // Get fails while the session is being created or removed
				out[i] = *s
			}
		})
	}

	wg.Wait()
	m.exitedByID.Store(&ended)
	out = slices.DeleteFunc(out, func(s wire.Session) bool { return s.ID == "" })
	slices.SortFunc(out, func(a, b wire.Session) int { return b.StartedAt.Compare(a.StartedAt.Time) })
	truncateListedArgv(out)
	return out, nil
}

// describeExited describes a session that has ended, and returns nil for any other session. `known` is the cached
// result of an earlier call, or nil. It is reused if the session's exit file has not changed.
func (m *Manager) describeExited(ctx context.Context, id string, known *exitedEntry) *exitedEntry {
	st, err := os.Lstat(filepath.Join(m.dirOf(id), shim.ExitFile))
	if err != nil {
		return nil
	}
	if known != nil && known.exitFileModTime.Equal(st.ModTime()) {
		return known
	}

	s, err := m.Get(ctx, id)
	if err != nil || s.Exit == nil {
		return nil
	}

	return &exitedEntry{*s, st.ModTime()}
}
