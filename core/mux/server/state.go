package server

import (
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
)

// connState serves mux.OpState.
func (s *Server) connState(h mux.Hello) wire.SSHConnState {
	s.mu.Lock()
	w := s.conns[connKey(h)]
	s.mu.Unlock()
	if w == nil {
		return wire.SSHConnState{}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return wire.SSHConnState{SharedWithOthers: w.traffic.shouldYield(h.CommandID), SilentConnAbandonedAt: w.silentConnDroppedAt}
}
