package session

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/system/filelock"
)

func TestOutputInMemoryIsLimitedAcrossSessions(t *testing.T) {
	m := &Manager{maybeAliveIDs: map[string]struct{}{}}
	var total int64
	for i := range maxRunning {
		id := strconv.Itoa(i)
		m.maybeAliveIDs[id] = struct{}{}
		total += max(m.allotMemory(id), outputspool.MinLimit)
	}
	if total >= 200<<20 {
		t.Errorf("%d sessions may hold %d bytes, want less than 200 MiB", maxRunning, total)
	}

	clear(m.maybeAliveIDs)
	for i := range 100 {
		m.maybeAliveIDs["shell"+strconv.Itoa(i)] = struct{}{}
	}
	if got := m.allotMemory("next"); got != maxMemoryPerSession {
		t.Errorf("beside sessions that use the disk: got %d bytes, want %d", got, maxMemoryPerSession)
	}
}

func TestPagerOnEndedCommandDelaysNoUpdate(t *testing.T) { // R4
	m := &Manager{SessionsDir: t.TempDir(), RuntimeDir: t.TempDir()}
	dir := filepath.Join(m.SessionsDir, "s_aaaaaaaaaa")
	os.Mkdir(dir, 0o700)
	lock, err := os.Create(filepath.Join(dir, shim.LockFile))
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if err := filelock.WaitLock(t.Context(), lock, time.Second, time.Millisecond); err != nil || m.IsIdle() {
		t.Fatalf("with a session host: got error %v and idle %t", err, m.IsIdle())
	}

	if err := shim.CreateMarker(dir, shim.DeliveringFile); err != nil || !m.IsIdle() {
		t.Errorf("while it only delivers: got error %v and idle %t", err, m.IsIdle())
	}
}
