package shim

import (
	"math"
	"time"
)

// A session with Config.HangUpOnDisconnect serves a program such as rsync, which cannot return to it. When its client is gone for
// good, the session host does what sshd does after a lost connection: it closes the command's input and output. The
// client is gone for good if it says so when it leaves, or if no client has been attached for reconnectWindow.
//
// With Config.EndInputOnDisconnect, the session host closes only the input, and reports that with the exit status.

// takeoverWindow is how long such an input stays open after its client has left. If that client was a mux that is stopping,
// the user's own process takes over.
const takeoverWindow = 10 * time.Second

// startHangUpTimer starts the time in which a client must attach. The caller holds the mutex.
func (s *session) startHangUpTimer(timeout time.Duration) {
	s.stopHangUpTimer()
	if s.cfg.EndInputOnDisconnect {
		timeout = max(timeout, takeoverWindow)
	}
	endsOnDisconnect := s.cfg.HangUpOnDisconnect || s.cfg.EndInputOnDisconnect
	isRunning := s.cmd != nil && s.exit == nil
	if endsOnDisconnect && isRunning && s.attachedCountLocked() == 0 {
		s.hangUpTimer = time.AfterFunc(timeout, s.hangUpIfUnattached)
	}
}

// markIfAbandonedBy is called when a client has disconnected. It also covers a command that has ended already, and so gets no
// timer. The caller holds the mutex.
func (s *session) markIfAbandonedBy(c *conn) {
	starterHasLeft := c.attachRequest.ClientID == s.cfg.ID && c.reconnectTimeout() == 0
	if s.cfg.HangUpOnDisconnect && starterHasLeft && s.attachedCountLocked() == 0 {
		s.wg.Go(s.markAbandoned)
	}
}

// stopHangUpTimer cancels the hang-up. The caller holds the mutex.
func (s *session) stopHangUpTimer() {
	if s.hangUpTimer != nil {
		s.hangUpTimer.Stop()
	}
}

// reconnectTimeout says how long the client of a closed connection may take to reconnect. See firstPipeReader for its last
// acknowledgement.
func (c *conn) reconnectTimeout() time.Duration {
	if c.ackedOffset.Load() == math.MaxInt64 {
		return 0
	}
	return reconnectWindow
}

func (s *session) hangUpIfUnattached() {
	s.mu.Lock()
	isAbandoned := s.exit == nil && s.attachedCountLocked() == 0
	hangsUp := isAbandoned && s.cfg.HangUpOnDisconnect
	cutsInput := isAbandoned && s.cfg.EndInputOnDisconnect && !s.input.hasEnded()
	s.hungUp = s.hungUp || hangsUp
	s.mu.Unlock()

	if hangsUp {
		s.markAbandoned()
	}
	if cutsInput {
		s.isInputCut.Store(true)
	}
	if hangsUp || cutsInput {
		s.input.close()
	}
	if hangsUp {
		s.cmd.closeOutputs()
		s.spool.AllowDropping() // a pump may be waiting for room
	}
}

// closeOrDiscardOutputs closes the command's outputs. `inherited` says that a background process may still write to them.
func (s *session) closeOrDiscardOutputs(inherited bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if inherited && !s.hungUp {
		s.cmd.startDiscarders()
	}
	s.cmd.closeOutputs()
}
