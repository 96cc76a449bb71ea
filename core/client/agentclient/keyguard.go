package agentclient

import (
	"context"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/text/ansi"
)

// The client discards keys only because of an outage (R34):
//
//   - A connection that survives delivers every key, in order. So does one that fleet itself replaces after a silence shorter
//     than frame.MaxStall.
//   - After any other outage, the undelivered keys reach the program only if the user missed no output but their echo.
//   - While a connection is reported as lost, keys stay in the client, and leaving the session drops them. A shared connection
//     outlives the client, and would otherwise deliver them after the user has left.
//   - Once a key is discarded, so are the following ones, until the user has seen a notice and the current screen, and has
//     paused. Ctrl-C and the terminal's own reports are exempt.
//
// After a reconnect, the client holds the undelivered keys until the screen is current, and sendOrDiscardHeldKeys decides on all of
// them together.

// Keyboard says that Attachment.Stdin is a user's keyboard.
type Keyboard struct {
	// DiscardTypeahead, if set, discards the keys that were typed ahead of Attach, and reports whether there were any.
	DiscardTypeahead func() bool
	// OnDiscardStart is called when the client starts to discard keys, and OnDiscardEnd when it delivers them again.
	OnDiscardStart, OnDiscardEnd func()
	// OnConnRecovered is called when a connection that was reported as lost responds again.
	OnConnRecovered func()
	// OnStalled, if set, is called before a silent connection is reported as lost. Keys still arrive if the silence ends by
	// this wall-clock time.
	OnStalled func(until time.Time)
	// OnLeaveWithPendingCtrlC, if set, is called if the client leaves while a Ctrl-C is waiting for the connection. wasSent means
	// that one was sent before the stall was noticed, and may still arrive.
	OnLeaveWithPendingCtrlC func(wasSent bool)
}

// endedConn holds the wall-clock times of a connection that has ended.
type endedConn struct {
	startedAt, silentSince, endedAt time.Time
	wasAbandonedByMux               bool // see wire.SSHConnState
}

// wasBriefStall reports whether fleet itself ended the connection, and has a new one after a short silence.
func (c endedConn) wasBriefStall() bool {
	return c.wasAbandonedByMux && time.Since(c.silentSince) < frame.MaxStall
}

func (k *Keyboard) notifyStalled(silentSince time.Time) {
	if k.OnStalled != nil {
		k.OnStalled(silentSince.Add(frame.MaxStall))
	}
}

// recordIfMuxAbandoned is called before and after a reconnect, which can either record the mux's answer or overwrite it.
func (f *sessionFollower) recordIfMuxAbandoned(ctx context.Context, d Dialer) {
	if c := &f.previousConn; f.Keyboard != nil && !c.wasAbandonedByMux {
		at := ConnStateOf(ctx, d).SilentConnAbandonedAt
		c.wasAbandonedByMux = at.After(c.startedAt) && !at.After(c.endedAt)
	}
}

const (
	// typingPause is how long the user must stop typing, with the notice on a current screen, before keys are delivered again.
	typingPause = 2 * time.Second
	// echoHistoryBytes is how many bytes of recent input and output are kept to recognize an echo.
	echoHistoryBytes = 1024
)

// keyGuard is the part of an inputBuffer that only a keyboard needs. inputBuffer.mu guards it.
type keyGuard struct {
	keyboard *Keyboard // nil for other input; never changes

	shownOutputOffset int64        // the offset after the output on the screen
	recentOutput      []byte       // the output just before shownOutputOffset
	recentAckedInput  []byte       // the input just before inputBuffer.baseOffset
	typingMarks       []typingMark // for the unacknowledged keys

	stalled          bool // the current connection is reported as lost
	isHoldingKeys    bool
	firstHeldOffset  int64 // the offset of the first undelivered key
	discarding       bool
	typingPauseTimer *time.Timer // ends the discarding
}

// typingMark says that the output below shownOutputOffset was on the screen when the input up to inputEndOffset was typed.
type typingMark struct{ inputEndOffset, shownOutputOffset int64 }

// holdKeysUntilReplayed starts a connection. If the user may have missed output, no key is sent until that output is shown.
func (f *sessionFollower) holdKeysUntilReplayed(attached frame.AttachedAnswer) {
	if f.Keyboard == nil {
		return
	}

	if attached.State == wire.SessionExited { // it reads no keys, and may not know which ones it received
		f.isHoldingKeys = false
		return
	}

	if f.hasAttached {
		f.hadOutage = f.hadOutage || !f.previousConn.wasBriefStall()
	} else if f.joinsExisting && attached.EndOffset > 0 && f.Keyboard.DiscardTypeahead != nil {
		f.discardedTypeahead = f.Keyboard.DiscardTypeahead()
	}

	f.isHoldingKeys = f.hasAttached || f.discardedTypeahead
	if f.isHoldingKeys {
		f.input.holdKeysFrom(attached.StdinOffset)
	}
	f.recordShownOutput(f.outputOffset, nil)
}

// recordShownOutput is called just before the output that ends at an offset is shown. `data` is nil if that output is skipped.
func (f *sessionFollower) recordShownOutput(end int64, data []byte) {
	if f.Keyboard == nil {
		return
	}
	f.input.recordShownOutput(end, data)
	if f.isHoldingKeys && end >= f.replayEndOffset {
		f.input.sendOrDiscardHeldKeys(f.discardedTypeahead, f.hadOutage)
		f.hadOutage = false
		f.isHoldingKeys = false
		f.discardedTypeahead = false
	}
}

func (b *inputBuffer) recordShownOutput(end int64, data []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if end-int64(len(data)) != b.shownOutputOffset {
		b.recentOutput = nil
	}
	b.recentOutput = appendEchoHistory(b.recentOutput, data)
	b.shownOutputOffset = end
}

// appendEchoHistory appends data, and keeps the last echoHistoryBytes bytes.
func appendEchoHistory(recent, data []byte) []byte {
	recent = append(recent, data[max(len(data)-echoHistoryBytes, 0):]...)
	return recent[max(len(recent)-echoHistoryBytes, 0):]
}

// filterAndRecordKeys returns the part of new input that may be queued. The caller holds the mutex.
func (b *inputBuffer) filterAndRecordKeys(input []byte) []byte {
	if b.discarding {
		kept := ansi.StripTypedKeys(input)
		if len(kept) < len(input) && b.typingPauseTimer != nil {
			b.restartPauseTimer()
		}
		input = kept
	}
	if len(input) > 0 {
		b.typingMarks = append(b.typingMarks, typingMark{b.baseOffset + int64(len(b.unacked)+len(input)), b.shownOutputOffset})
	}
	return input
}

// shownOffsetWhenTyped returns how much output was shown when the input at an offset was typed, or is shown now if it is
// still to come. The caller holds the mutex.
func (b *inputBuffer) shownOffsetWhenTyped(offset int64) int64 {
	for _, view := range b.typingMarks {
		if view.inputEndOffset > offset {
			return view.shownOutputOffset
		}
	}
	return b.shownOutputOffset
}

// holdKeysFrom stops sending keys until sendOrDiscardHeldKeys. Those from an offset on are undelivered.
func (b *inputBuffer) holdKeysFrom(from int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isHoldingKeys = b.keyboard != nil
	b.firstHeldOffset = from
	b.stalled = false
	b.stopPauseTimer()
}

// setStalled stops or resumes sending keys on the current connection.
func (b *inputBuffer) setStalled(stalled bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stalled = stalled
	b.notifyChanged()
}

// reportPendingCtrlC is called when the client leaves.
func (b *inputBuffer) reportPendingCtrlC() {
	if b.keyboard == nil || b.keyboard.OnLeaveWithPendingCtrlC == nil {
		return
	}

	b.mu.Lock()
	sent := min(max(b.sentOffset.Load()-b.baseOffset, 0), int64(len(b.unacked)))
	isWaiting := ansi.HasKey(b.unacked[sent:], ansi.ControlKey('c'))
	wasSent := ansi.HasKey(b.unacked[:sent], ansi.ControlKey('c'))
	isStuckInTransit := wasSent && b.stalled
	isPending := isWaiting || isStuckInTransit
	b.mu.Unlock()

	if isPending {
		b.keyboard.OnLeaveWithPendingCtrlC(wasSent)
	}
}

func (b *inputBuffer) stopPauseTimer() {
	if b.typingPauseTimer != nil {
		b.typingPauseTimer.Stop()
		b.typingPauseTimer = nil
	}
}

// sendOrDiscardHeldKeys ends a hold, once the screen is current. It sends all held keys or none. `hasGap` says that earlier keys are
// already discarded.
func (b *inputBuffer) sendOrDiscardHeldKeys(hasGap, hadOutage bool) {
	b.mu.Lock()
	delivered := int(min(max(b.firstHeldOffset-b.baseOffset, 0), int64(len(b.unacked))))
	if hasGap || (hadOutage && !b.missedOnlyEcho(delivered)) {
		kept := append(b.unacked[:delivered:delivered], ansi.StripTypedKeys(b.unacked[delivered:])...)
		b.discarding = b.discarding || hasGap || len(kept) < len(b.unacked)
		b.unacked = kept
	}

	b.typingMarks = []typingMark{{b.baseOffset + int64(len(b.unacked)), b.shownOutputOffset}}
	b.isHoldingKeys = false
	discarding := b.discarding

	b.notifyChanged()
	b.mu.Unlock()

	if discarding {
		b.keyboard.OnDiscardStart() // again after each reconnect, whose messages replace the notice
		b.startTypingPauseTimer()
	}
}

// echoNormalizer removes the differences between keys and their echo by a terminal driver or readline. A fancier echo, as in fish,
// counts as new output.
var echoNormalizer = strings.NewReplacer(" \r", "", "\r", "", "\n", "", "\b \b", "\x7f", "\b\x1b[K", "\x7f")

// missedOnlyEcho reports whether the output since the first held key only repeats the keys before it. The first `delivered`
// bytes of the buffer are not held. The caller holds the mutex.
func (b *inputBuffer) missedOnlyEcho(delivered int) bool {
	start := int64(len(b.recentOutput)) - (b.shownOutputOffset - b.shownOffsetWhenTyped(b.firstHeldOffset))
	if start < 0 {
		return false
	}
	keys := string(b.recentAckedInput) + string(b.unacked[:delivered])
	return strings.HasSuffix(echoNormalizer.Replace(keys), echoNormalizer.Replace(string(b.recentOutput[start:])))
}

// startTypingPauseTimer ends the discarding once the user has paused, unless a new hold begins first.
func (b *inputBuffer) startTypingPauseTimer() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.isHoldingKeys && !b.stopped {
		b.restartPauseTimer()
	}
}

// restartPauseTimer replaces the timer, because the old one may have fired and be waiting for the mutex, which the caller holds.
func (b *inputBuffer) restartPauseTimer() {
	b.stopPauseTimer()
	var pause *time.Timer
	pause = time.AfterFunc(typingPause, func() {
		b.mu.Lock()
		isCurrent := b.typingPauseTimer == pause
		if isCurrent {
			b.discarding = false
			b.stopPauseTimer()
		}
		b.mu.Unlock()
		if isCurrent {
			b.keyboard.OnDiscardEnd()
		}
	})

	b.typingPauseTimer = pause
}
