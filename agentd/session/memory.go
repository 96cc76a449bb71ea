package session

import (
	"bytes"
	"maps"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
)

const (
	// maxMemoryPerSession is the most output, in bytes, that one session holds in memory. That also limits the output in flight,
	// so it exceeds the 2 MiB window of an OpenSSH channel.
	maxMemoryPerSession = 3 << 20
	// sharedMemory is divided by the number of such sessions when one starts. With outputspool.MinLimit, maxRunning sessions
	// hold less than 200 MiB.
	sharedMemory = 8 * maxMemoryPerSession
)

// isUnnamedForeground reports whether a session is started like one of ssh, so that nobody expects to read its output twice.
func isUnnamedForeground(req wire.SessionRequest) bool {
	return req.StartsAttached && req.Name == "" && req.Spool == nil
}

// isReadByProgram reports whether a session only passes its output to a pipe or file, so that nobody expects the machine to keep it.
func isReadByProgram(req wire.SessionRequest) bool {
	if !isUnnamedForeground(req) || len(req.FirstStreamBytes) == 0 {
		return false
	}

	var a frame.AttachRequest
	t, p, err := frame.NewReader(bytes.NewReader(req.FirstStreamBytes)).Next()
	if err != nil || t != frame.Attach {
		return false
	}
	return frame.ParseJSON(p, &a) == nil && shim.IsStartingProgram(a, req.ID)
}

// allotMemory returns how many bytes of output a starting session may hold in memory.
func (m *Manager) allotMemory(id string) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.inMemoryIDs == nil {
		m.inMemoryIDs = map[string]struct{}{}
	}
	maps.DeleteFunc(m.inMemoryIDs, func(other string, _ struct{}) bool {
		_, mayRun := m.maybeAliveIDs[other]
		return !mayRun
	})

	m.inMemoryIDs[id] = struct{}{}
	return min(maxMemoryPerSession, sharedMemory/int64(len(m.inMemoryIDs)))
}
