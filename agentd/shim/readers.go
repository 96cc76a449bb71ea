package shim

import (
	"math"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
)

// This file decides for whom a command waits when its spool is full (R34). With Config.WhileFollowed, it waits only for
//
//   - an attached client that is not a terminal, unless that client has been silent for reconnectWindow,
//   - the first reader while it may reconnect, and
//   - the first client, for reconnectWindow after the start.

// firstReader tracks the first client that is not a terminal, which must not miss any output. If it disconnects, the spool keeps
// its unacknowledged output for reconnectWindow, regardless of other clients. During that time, another client
// takes its role if it attaches at or after the last offset that it acknowledged. A first reader that will
// not reconnect acknowledges the largest possible offset before it disconnects, so that no output is kept for it.
type firstReader struct {
	isSet          bool
	clientName     string
	ackedOffset    int64
	reconnectTimer *time.Timer // runs while the client is disconnected
}

func (s *firstReader) setClient(name string) {
	s.stopTimer()
	s.isSet, s.clientName = true, name
}

// startTimer calls expired() if the first reader does not reconnect within reconnectWindow. expired() gives up on the
// reader, so that its unacknowledged output no longer blocks the command.
func (s *firstReader) startTimer(acked int64, expired func()) {
	s.stopTimer()
	s.ackedOffset, s.reconnectTimer = acked, time.AfterFunc(reconnectWindow, expired)
}

func (s *firstReader) stopTimer() {
	if s.reconnectTimer != nil {
		s.reconnectTimer.Stop()
		s.reconnectTimer = nil
	}
}

// addReader records that a client has attached. The caller holds the mutex.
func (s *session) addReader(a frame.AttachRequest) {
	continues := s.firstReader.reconnectTimer != nil && (a.ClientID == s.firstReader.clientName || a.From >= s.firstReader.ackedOffset)
	switch {
	case a.Terminal && !s.firstReader.isSet:
		s.firstReader.stopTimer()
	case a.Terminal:
	case !s.firstReader.isSet, continues:
		s.firstReader.setClient(a.ClientID)
	}
}

// removeReader records that an attached client has disconnected. The caller holds the mutex.
func (s *session) removeReader(c *conn) {
	switch {
	case c.request.Terminal, !s.firstReader.isSet, c.request.ClientID != s.firstReader.clientName, s.exit != nil:
	case c.reconnectTimeout() == 0, c.missedHeartbeat.Load():
		s.firstReader.isSet = false
	default:
		s.firstReader.startTimer(c.ackedOffset.Load(), s.forgetFirstReader)
	}
}

func (s *session) forgetFirstReader() {
	s.mu.Lock()
	if s.firstReader.reconnectTimer != nil { // otherwise, the first reader has just returned
		s.firstReader.stopTimer()
		s.firstReader.isSet = false
	}
	s.mu.Unlock()
	s.ackSpool()
}

// setMissedHeartbeat records whether the heartbeat of a client is missing. The connection stays open, because the client may only be
// suspended.
func (c *conn) setMissedHeartbeat(silent bool) {
	if c.request.ConfirmsReceipt && c.missedHeartbeat.Swap(silent) != silent {
		c.session.ackSpool()
	}
}

// ackSpool tells the spool how much output the clients have acknowledged, and for which output the command must wait.
func (s *session) ackSpool() {
	s.mu.Lock()
	defer s.mu.Unlock()

	held := int64(math.MaxInt64)
	if s.firstReader.reconnectTimer != nil {
		held = s.firstReader.ackedOffset
	}

	acked := held
	for c := range s.conns {
		if !c.attached.Load() {
			continue
		}
		acked = min(acked, c.ackedOffset.Load())
		if !c.request.Terminal && !c.missedHeartbeat.Load() {
			held = min(held, c.ackedOffset.Load())
		}
	}

	if s.attachedCountLocked() > 0 {
		s.spool.Ack(acked)
	}
	if s.cfg.WhileFollowed {
		s.spool.HoldFrom(held)
	}
	if s.cfg.HangUp && acked != math.MaxInt64 { // nobody returns to read delivered output again
		s.spool.Trim()
	}
}

// markRead records that a client has received the end of the session. agentd deletes such sessions first.
func (s *session) markRead(from, oldest int64) {
	if s.lock != nil && !s.isDirRemoved() {
		CreateMarker(s.cfg.Dir, readMarkName(from, oldest)) // without the mark, the session only stays longer
	}
}

// readMarkName names the mark for a client that has received all output from an offset on. `oldest` is the first offset that it
// could have had. The mark must not claim too much, because fleet tells the person how to read skipped output later.
func readMarkName(from, oldest int64) string {
	if from > oldest {
		return TailFile
	}
	return ReadMarkFile
}
