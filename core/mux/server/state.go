package server

import (
	"slices"

	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
)

// connState serves mux.OpState.
func (s *Server) connState(h mux.Hello) wire.ConnState {
	s.mu.Lock()
	w := s.conns[connKey(h)]
	s.mu.Unlock()
	if w == nil {
		return wire.ConnState{}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	isOther := func(command string) bool { return command != h.Command }
	return wire.ConnState{Shared: slices.ContainsFunc(w.streams, isOther), AbandonedAt: w.abandonedAt}
}

// addStream records a command's stream until leave() is called, which also releases the connection.
func (w *sharedConn) addStream(command string) (leave func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.streams = append(w.streams, command)
	return func() {
		w.mu.Lock()
		i := slices.Index(w.streams, command)
		w.streams = slices.Delete(w.streams, i, i+1)
		w.mu.Unlock()
		w.leave()
	}
}
