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
	// maxOwedReplies limits the replies that one window owes, because terminals ignore unknown queries. It covers a whole palette.
	maxOwedReplies = 512
	// maxPartialReply limits the start of a reply that waits for its end, in bytes.
	maxPartialReply = 64 << 10
	// replyTimeout is how long the chosen window can lag behind another window's reply.
	replyTimeout = time.Second
)

// multiWindowQuery is a query that several windows received. input.mu guards it.
type multiWindowQuery struct {
	terminalQuery
	session       *session
	answerer      *duplicateReplyFilter // nil once the program needs no reply
	fallbackReply string                // another window's reply
}

// duplicateReplyFilter removes one writer's surplus replies. It outlives a connection, as unsent replies do. input.mu guards it.
type duplicateReplyFilter struct {
	userActiveAt    time.Time // when the user last typed or attached
	unanswered      []*multiWindowQuery
	assignedQueries []*multiWindowQuery // in order, including those that it has answered or missed
	partialReply    []byte
}

// chooseAnswerer decides whose reply to a query reaches the program. The caller holds session.mu.
func (s *session) chooseAnswerer(q terminalQuery) {
	s.input.mu.Lock()
	defer s.input.mu.Unlock()

	var windows []*conn
	var answerer *conn
	for c := range s.conns {
		if !c.isInteractive() || c.liveOutputStart >= q.endOffset {
			continue
		}
		windows = append(windows, c)
		canAnswer := c.attachRequest.OutputToTerminal && c.attachRequest.Rows > 0 && !c.userAway.Load() // neither its output nor its input is a pipe
		if !canAnswer {
			continue
		}
		if answerer == nil || c.inputWriter.replyFilter.userActiveAt.After(answerer.inputWriter.replyFilter.userActiveAt) {
			answerer = c
		}
	}

	if answerer == nil || len(windows) == 1 {
		return
	}

	shared := &multiWindowQuery{terminalQuery: q, session: s, answerer: &answerer.inputWriter.replyFilter}
	shared.appendBounded(&shared.answerer.assignedQueries)
	for _, c := range windows {
		shared.appendBounded(&c.inputWriter.replyFilter.unanswered)
	}
}

func (q *multiWindowQuery) appendBounded(list *[]*multiWindowQuery) {
	*list = append((*list)[max(len(*list)+1-maxOwedReplies, 0):], q)
}

// useFallbackReply replaces the chosen window if it has not answered q. It resolves the earlier queries too, to keep the
// replies in order.
func (q *multiWindowQuery) useFallbackReply() {
	q.session.input.mu.Lock()
	defer q.session.input.mu.Unlock()

	late := q.answerer
	if late == nil {
		return
	}

	late.userActiveAt = time.Time{}
	for _, earlier := range late.assignedQueries[:slices.Index(late.assignedQueries, q)+1] {
		if earlier.answerer != nil && earlier.fallbackReply != "" {
			q.session.terminalStandIn.tryQueueReply(syntheticReply{text: earlier.fallbackReply})
		}
		earlier.answerer = nil
	}
}

// markUserActive makes c the window that answers.
func (c *conn) markUserActive() {
	c.session.input.mu.Lock()
	defer c.session.input.mu.Unlock()
	c.inputWriter.replyFilter.userActiveAt = time.Now()
}

// forgetSkippedQueries forgets the queries between two offsets, which the client's terminal never gets.
func (c *conn) forgetSkippedQueries(from, to int64) {
	if c.inputWriter == nil {
		return
	}
	c.session.input.mu.Lock()
	defer c.session.input.mu.Unlock()
	f := &c.inputWriter.replyFilter
	f.unanswered = slices.DeleteFunc(f.unanswered, func(q *multiWindowQuery) bool { return q.endOffset > from && q.endOffset <= to })
}

// filter returns the input for the program, in a new slice.
func (f *duplicateReplyFilter) filter(input []byte) []byte {
	input = append(f.partialReply, input...)
	f.partialReply = nil
	for at := 0; at < len(input) && len(f.unanswered) > 0; {
		q, size, isCut := f.matchPendingQuery(input[at:])
		switch {
		case size > 0 && q.answerer == f:
			q.answerer = nil
			at += size
		case size > 0:
			if q.isAlwaysAnswered() { // the chosen terminal may ignore any other query
				q.fallbackReply = string(input[at : at+size])
				time.AfterFunc(replyTimeout, q.useFallbackReply)
			}
			input = slices.Delete(input, at, at+size)
		case isCut && len(input)-at <= maxPartialReply:
			f.partialReply = slices.Clone(input[at:])
			input = input[:at]
		default:
			at++
		}
	}

	if ansi.HasUserAction(input) {
		f.userActiveAt = time.Now()
	}

	return input
}

// matchPendingQuery resolves the oldest query that the start of the input answers. See ansi.TerminalQuery.MatchReply for
// the results.
func (f *duplicateReplyFilter) matchPendingQuery(input []byte) (_ *multiWindowQuery, size int, isCut bool) {
	if input[0] != ansi.Escape {
		return nil, 0, false
	}

	for i, q := range f.unanswered {
		size, mayBe := q.kind.MatchReply(input)
		if size > 0 {
			f.unanswered = slices.Delete(f.unanswered, i, i+1)
			return q, size, false
		}
		isCut = isCut || mayBe
	}

	return nil, 0, isCut
}
