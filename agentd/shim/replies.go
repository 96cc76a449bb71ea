package shim

import (
	"slices"
	"time"

	"fleet.example/fleet/core/text/ansi"
)

// Every attached window answers a program's queries, and the program would take a second answer for keys. The window that last
// typed or attached therefore answers alone, unless it fails to.
//
// The invariant: the session host drops input only if it has the form of a reply that this window still owes. Shift-F3 looks
// like a cursor report, so it is a key at any other time.

const (
	// maxOwed limits the replies that one window owes, because terminals ignore unknown queries. It covers a whole palette.
	maxOwed = 512
	// maxCutReply limits the start of a reply that waits for its end, in bytes.
	maxCutReply = 64 << 10
	// replyTimeout is how long the chosen window can lag behind another window's reply.
	replyTimeout = time.Second
)

// sharedQuery is a query that several windows received. input.mu guards it.
type sharedQuery struct {
	query
	s        *session
	answerer *replyFilter // nil once the program needs no reply
	spare    string       // another window's reply
}

// replyFilter removes one writer's surplus replies. It outlives a connection, as unsent replies do. input.mu guards it.
type replyFilter struct {
	activeAt  time.Time // when the user last typed or attached
	owed      []*sharedQuery
	chosenFor []*sharedQuery // in order, including those that it has answered or missed
	cut       []byte
}

// chooseAnswerer decides whose reply to a query reaches the program. The caller holds session.mu.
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

	if answerer == nil || len(windows) == 1 {
		return
	}

	shared := &sharedQuery{query: q, s: s, answerer: &answerer.writer.replies}
	shared.addTo(&shared.answerer.chosenFor)
	for _, c := range windows {
		shared.addTo(&c.writer.replies.owed)
	}
}

func (q *sharedQuery) addTo(list *[]*sharedQuery) {
	*list = append((*list)[max(len(*list)+1-maxOwed, 0):], q)
}

// useSpare replaces the chosen window if it has not answered q. It resolves the earlier queries too, to keep the replies in order.
func (q *sharedQuery) useSpare() {
	q.s.input.mu.Lock()
	defer q.s.input.mu.Unlock()

	late := q.answerer
	if late == nil {
		return
	}

	late.activeAt = time.Time{}
	for _, earlier := range late.chosenFor[:slices.Index(late.chosenFor, q)+1] {
		if earlier.answerer != nil && earlier.spare != "" {
			q.s.standIn.send(report{text: earlier.spare})
		}
		earlier.answerer = nil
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
	f.owed = slices.DeleteFunc(f.owed, func(q *sharedQuery) bool { return q.end > from && q.end <= to })
}

// filter returns the input for the program, in a new slice.
func (f *replyFilter) filter(input []byte) []byte {
	input = append(f.cut, input...)
	f.cut = nil
	for at := 0; at < len(input) && len(f.owed) > 0; {
		q, size, isCut := f.takeReply(input[at:])
		switch {
		case size > 0 && q.answerer == f:
			q.answerer = nil
			at += size
		case size > 0:
			if q.isUniversal() { // the chosen terminal may ignore any other query
				q.spare = string(input[at : at+size])
				time.AfterFunc(replyTimeout, q.useSpare)
			}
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

// takeReply resolves the oldest query that the start of the input answers. See ansi.Query.Reply for the results.
func (f *replyFilter) takeReply(input []byte) (_ *sharedQuery, size int, isCut bool) {
	if input[0] != ansi.Escape {
		return nil, 0, false
	}

	for i, q := range f.owed {
		size, mayBe := q.kind.Reply(input)
		if size > 0 {
			f.owed = slices.Delete(f.owed, i, i+1)
			return q, size, false
		}
		isCut = isCut || mayBe
	}

	return nil, 0, isCut
}
