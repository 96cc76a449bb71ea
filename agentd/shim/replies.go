package shim

import (
	"slices"
	"time"

	"fleet.example/fleet/core/text/ansi"
)

// Every attached window answers a program's queries, and the program would take a second answer for keys. The window that last
// typed or attached therefore answers alone.
//
// The invariant: the session host drops input only if it has the form of a reply that this window still owes. Shift-F3 looks
// like a cursor report, so it is a key at any other time.

const (
	// maxOwed limits the replies that one window owes, because terminals ignore unknown queries. It covers a whole palette.
	maxOwed = 512
	// maxCutReply limits the start of a reply that waits for its end, in bytes.
	maxCutReply = 64 << 10
)

// replyFilter removes one writer's surplus replies. It outlives a connection, as unsent replies do. input.mu guards it.
type replyFilter struct {
	activeAt time.Time // when the user last typed or attached
	owed     []query
	cut      []byte
}

// chooseAnswerer makes all windows but one owe their reply to a query. The caller holds session.mu.
func (s *session) chooseAnswerer(q query) {
	s.input.mu.Lock()
	defer s.input.mu.Unlock()
	var windows []*conn
	var answerer *conn
	for c := range s.conns {
		if !c.isInteractive() || c.liveFrom >= q.end {
			continue
		}
		windows = append(windows, c)
		canAnswer := c.request.Terminal && c.request.Rows > 0 && !c.away.Load() // neither its output nor its input is a pipe
		if canAnswer && (answerer == nil || c.writer.replies.activeAt.After(answerer.writer.replies.activeAt)) {
			answerer = c
		}
	}
	for _, c := range windows {
		if answerer != nil && c != answerer {
			owed := &c.writer.replies.owed
			*owed = append((*owed)[max(len(*owed)+1-maxOwed, 0):], q)
		}
	}
}

// noteActive makes c the window that answers.
func (c *conn) noteActive() {
	c.s.input.mu.Lock()
	defer c.s.input.mu.Unlock()
	c.writer.replies.activeAt = time.Now()
}

// forgiveReplies forgets the queries between two offsets, which the client's terminal never gets.
func (c *conn) forgiveReplies(from, to int64) {
	if c.writer == nil {
		return
	}
	c.s.input.mu.Lock()
	defer c.s.input.mu.Unlock()
	f := &c.writer.replies
	f.owed = slices.DeleteFunc(f.owed, func(q query) bool { return q.end > from && q.end <= to })
}

// filter returns the input for the program, in a new slice.
func (f *replyFilter) filter(input []byte) []byte {
	input = append(f.cut, input...)
	f.cut = nil
	for at := 0; at < len(input) && len(f.owed) > 0; {
		size, isCut := f.takeReply(input[at:])
		switch {
		case size > 0:
			input = slices.Delete(input, at, at+size)
		case isCut && len(input)-at <= maxCutReply:
			f.cut = slices.Clone(input[at:])
			input = input[:at]
		default:
			at++
		}
	}
	if ansi.IsTyped(input) {
		f.activeAt = time.Now()
	}
	return input
}

// takeReply settles the oldest query that the start of the input answers. See ansi.Query.Reply for the results.
func (f *replyFilter) takeReply(input []byte) (size int, isCut bool) {
	if input[0] != ansi.Escape {
		return 0, false
	}
	for i, q := range f.owed {
		size, mayBe := q.kind.Reply(input)
		if size > 0 {
			f.owed = slices.Delete(f.owed, i, i+1)
			return size, false
		}
		isCut = isCut || mayBe
	}
	return 0, isCut
}
