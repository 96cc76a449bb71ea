package session

import (
	"strconv"
	"testing"

	"fleet.example/fleet/agentd/outputspool"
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
