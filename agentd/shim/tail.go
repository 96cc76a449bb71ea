package shim

import (
	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/text/ansi"
)

// A client with AttachRequest.TailOnly shows the output to a person, who wants to see the present. The invariant: at most
// maxLag plus two windows of output lie between such a client and the program. A Skip frame announces each gap.
const (
	// tailSize is the most old output that a client gets after a gap, in bytes.
	tailSize = 128 << 10
	// maxLag is how much unsent output causes a gap. A shorter burst reaches the terminal's scrollback whole.
	maxLag = 1 << 20
	// tailWindow limits the unacknowledged output, because output in the buffers of SSH cannot be skipped.
	tailWindow = 256 << 10
)

// skipAheadState is guarded by sendState.lock, which the callers of the methods below hold.
type skipAheadState struct {
	lagChecked          bool  // skipIfBehind has run
	lastGapEnd          int64 // the end of the last gap
	untranscribedGapEnd int64 // the end of the last gap that no transcript has filled
	needsRedraw         bool  // the program must redraw when the client has caught up
}

// sendWindowIsFull reports whether the client must acknowledge output before it gets more.
func (c *conn) sendWindowIsFull() bool {
	o := &c.sendState
	return c.attachRequest.TailOnly && o.cursor.Offset()-max(c.ackedOffset.Load(), o.skipAhead.lastGapEnd) >= tailWindow && !c.session.hasExited()
}

// skipIfBehind moves a client that is far behind to the tail, and then appends a Skip frame to b.
func (c *conn) skipIfBehind(b []byte) []byte {
	o := &c.sendState
	gapInFlight := c.ackedOffset.Load() < o.skipAhead.lastGapEnd && !c.session.hasExited()
	if !c.attachRequest.TailOnly || gapInFlight || c.sendWindowIsFull() {
		return b
	}

	allowed := int64(maxLag)
	if !o.skipAhead.lagChecked && c.attachRequest.RequestRedraw { // the person returns
		allowed = tailSize
	}

	o.skipAhead.lagChecked = true
	end := c.session.spool.State().EndOffset
	skip := frame.SkippedOutput{FromOffset: o.cursor.Offset()}
	if end-skip.FromOffset <= allowed {
		return b
	}

	if c.session.terminal != nil {
		start := c.session.terminal.oldestTailCheckpoint()
		skip.ToOffset = start.offset
		skip.ModeSequences = string(start.modes.ApplySequences())
	} else {
		skip.ToOffset = nextSafeStartOffset(c.session.spool.Cursor(end - tailSize))
	}

	if skip.ToOffset <= skip.FromOffset {
		return b
	}

	o.cursor.Close()
	o.cursor = c.session.spool.Cursor(skip.ToOffset)
	c.forgetSkippedQueries(skip.FromOffset, skip.ToOffset)
	o.skipAhead.lastGapEnd = skip.ToOffset
	o.skipAhead.untranscribedGapEnd = skip.ToOffset
	o.skipAhead.needsRedraw = true
	return frame.AppendJSON(b, frame.Skip, skip)
}

func (c *conn) redrawIfCaughtUp() {
	if c.sendState.skipAhead.needsRedraw && !c.sendWindowIsFull() {
		c.sendState.skipAhead.needsRedraw = false
		c.session.terminal.forceProgramRedraw()
	}
}

// nextSafeStartOffset returns the offset of the boundary in a cursor's next record, and closes the cursor.
func nextSafeStartOffset(cursor *outputspool.Cursor) int64 {
	defer cursor.Close()
	at := cursor.Offset()
	chunk, _, _ := cursor.Next(frame.MaxData) // the cursor that sends the output reports an error
	return at + int64(ansi.SafeStartOffset(chunk.Data))
}
