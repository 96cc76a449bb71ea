package shim

import (
	"math"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
)

// This file decides for whom a command waits when its spool is full (R34). With Config.WhileFollowed, it waits only for
//
//   - an attached client that is not a terminal, unless that client has been silent for reconnectWindow,
//   - the starter while it may reconnect, and
//   - the first client, for reconnectWindow after the start.

// starter tracks the first client that is not a terminal, which must not miss any output. If it disconnects, the spool keeps
// its unacknowledged output for reconnectWindow, regardless of other clients. During that time, another client
// becomes the starter if it attaches at or after the last offset that the starter acknowledged. A starter that will
// not reconnect acknowledges the largest possible offset before it disconnects, so that no output is kept for it.
type starter struct {
	known bool
	name  string
	acked int64
	timer *time.Timer // runs while the client is disconnected
}

func (s *starter) setClient(name string) {
	s.stopTimer()
	s.known, s.name = true, name
}

// startTimer calls expired() if the starter does not reconnect within reconnectWindow. expired() gives up on the
// starter, so that its unacknowledged output no longer blocks the command.
func (s *starter) startTimer(acked int64, expired func()) {
	s.stopTimer()
	s.acked, s.timer = acked, time.AfterFunc(reconnectWindow, expired)
}

func (s *starter) stopTimer() {
	if s.timer != nil {
		s.timer.Stop()
		s.timer = nil
	}
}

// addReader records that a client has attached. The caller holds the mutex.
func (s *session) addReader(a frame.AttachRequest) {
	continues := s.starter.timer != nil && (a.Client == s.starter.name || a.From >= s.starter.acked)
	switch {
	case a.Terminal && !s.starter.known:
		s.starter.stopTimer()
	case a.Terminal:
	case !s.starter.known, continues:
		s.starter.setClient(a.Client)
	}
}

// removeReader records that an attached client has disconnected. The caller holds the mutex.
func (s *session) removeReader(c *conn) {
	switch {
	case c.request.Terminal, !s.starter.known, c.request.Client != s.starter.name, s.exit != nil:
	case c.reconnectTimeout() == 0, c.silent.Load():
		s.starter.known = false
	default:
		s.starter.startTimer(c.acked.Load(), s.forgetStarter)
	}
}

func (s *session) forgetStarter() {
	s.mu.Lock()
	if s.starter.timer != nil { // otherwise, the starter has just returned
		s.starter.stopTimer()
		s.starter.known = false
	}
	s.mu.Unlock()
	s.ack()
}

// setSilent records whether the heartbeat of a client is missing. The connection stays open, because the client may only be
// suspended.
func (c *conn) setSilent(silent bool) {
	if c.request.Confirms && c.silent.Swap(silent) != silent {
		c.s.ack()
	}
}

// ack tells the spool how much output the clients have acknowledged, and for which output the command must wait.
func (s *session) ack() {
	s.mu.Lock()
	defer s.mu.Unlock()

	held := int64(math.MaxInt64)
	if s.starter.timer != nil {
		held = s.starter.acked
	}

	acked := held
	for c := range s.conns {
		if !c.attached.Load() {
			continue
		}
		acked = min(acked, c.acked.Load())
		if !c.request.Terminal && !c.silent.Load() {
			held = min(held, c.acked.Load())
		}
	}

	if s.attached() > 0 {
		s.spool.Ack(acked)
	}
	if s.cfg.WhileFollowed {
		s.spool.Hold(held)
	}
	if s.cfg.HangUp && acked != math.MaxInt64 { // nobody returns to read delivered output again
		s.spool.Trim()
	}
}

// markRead records that a client has received the end of the session. agentd deletes such sessions first.
func (s *session) markRead(from, oldest int64) {
	if s.lock != nil && !s.removed() {
		Mark(s.cfg.Dir, readMark(from, oldest)) // without the mark, the session only stays longer
	}
}

// readMark names the mark for a client that has received all output from an offset on. `oldest` is the first offset that it
// could have had. The mark must not claim too much, because fleet tells the person how to read skipped output later.
func readMark(from, oldest int64) string {
	if from > oldest {
		return TailFile
	}
	return ReadFile
}
