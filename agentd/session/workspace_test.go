package session

import (
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

// If the record of a session cannot be read, the session could belong to any workspace. CountRunningByWorkspace must therefore
// return an error instead of a count.
func TestUnreadableRecordFailsWorkspaceCount(t *testing.T) { // R34
	m := &Manager{SessionsDir: t.TempDir(), RuntimeDir: t.TempDir()}
	id := wire.NewSessionID()
	dir := filepath.Join(m.SessionsDir, id)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(filepath.Join(dir, recordFile), []byte(`{"id":"`+id+`","workspace":"w"}`), 0o600); err != nil {
		t.Fatal(err)
	}

	m.startingIDs = map[string]bool{id: true}
	if n, err := m.CountRunningByWorkspace(); err != nil || n["w"] != 1 || n["other"] != 0 {
		t.Fatalf("CountRunningByWorkspace: got %v, error %v; want one session in w and none in other", n, err)
	}

	if err := os.WriteFile(filepath.Join(dir, recordFile), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if n, err := m.CountRunningByWorkspace(); err == nil {
		t.Error("got a count in spite of the unreadable record:", n)
	}

	m.startingIDs = nil
	if n, err := m.CountRunningByWorkspace(); err != nil || len(n) != 0 {
		t.Error("the session is over:", n, err)
	}
}

// A sweep that records a session's end and a replay both create a marker, at any moment.
func TestWorkspaceSessionsAreDeletedDespiteLateMarkers(t *testing.T) {
	m := &Manager{SessionsDir: t.TempDir(), RuntimeDir: t.TempDir()}
	for range 200 {
		id := wire.NewSessionID()
		dir := filepath.Join(m.SessionsDir, id)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, recordFile), []byte(`{"id":"`+id+`","workspace":"w"}`), 0o600); err != nil {
			t.Fatal(err)
		}

		var deleted atomic.Bool
		var writer sync.WaitGroup
		writer.Go(func() {
			for shim.HasMarker(dir, recordFile) && !deleted.Load() { // spin until the removal is under way
			}
			shim.CreateMarker(dir, endRecordedFile)
			shim.CreateMarker(dir, shim.ReadMarkFile)
		})
		err := m.DeleteByWorkspace("w")
		deleted.Store(true)
		writer.Wait()

		if _, statErr := os.Lstat(dir); err != nil || statErr == nil {
			t.Fatalf("got error %v, and %v from Lstat; want the session gone", err, statErr)
		}
	}
}
