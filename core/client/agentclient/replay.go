package agentclient

import (
	"bytes"
	"slices"
	"strings"

	"fleet.example/fleet/core/text/ansi"
)

// replay removes terminal queries from old output of a session. A terminal answers a query such as
// ESC [ 6 n by sending input. The program that asked is long gone, so the answer would reach a shell as
// input.
//
// The syntax is that of ECMA-48. The queries are those in "XTerm Control Sequences". Control strings
// have too many dialects to list their queries, so replay keeps only the strings that knownString accepts.
type replay struct {
	partial   []byte   // the incomplete escape sequence read so far, if any
	reporting []string // the entries of reportingModes that the replayed output has enabled
	margins   bool     // the replayed output has set a scrolling region
}

const (
	enquiry    = 0x05
	bell       = 0x07
	cancelByte = 0x18
	substitute = 0x1a
	escape     = 0x1b

	// maxSequence is the maximum length of an escape sequence, in bytes. replay removes longer ones.
	maxSequence = 4096
)

// reportingModes are the DEC private modes that make a terminal report its focus, color scheme or size.
// Enabling one can trigger a report at once. They are therefore enabled only after the replay, and only if the
// remote program has left them on.
var reportingModes = []string{"1004", "2031", "2048"}

// filter returns p with terminal queries removed.
func (r *replay) filter(p []byte) []byte {
	out := make([]byte, 0, len(p))
	for _, b := range p {
		out = r.add(out, b)
	}
	return out
}

// end finishes the replay. It returns the bytes to write before live output begins.
func (r *replay) end() (out []byte) {
	for _, mode := range r.reporting {
		out = append(out, "\x1b[?"+mode+"h"...)
	}
	return append(out, r.partial...)
}

// add reads one byte, and appends plain text and complete sequences to out. It drops queries.
func (r *replay) add(out []byte, b byte) []byte {
	inString := len(r.partial) >= 2 && strings.IndexByte("]P_^X", r.partial[1]) >= 0
	switch {
	case b == enquiry:
	case b == escape, b == cancelByte, b == substitute, b == bell && inString:
		if inString && len(r.partial) < maxSequence && knownString(string(r.partial[1:])) {
			out = append(append(out, r.partial...), bell)
		}
		if r.partial = r.partial[:0]; b == escape {
			r.partial = append(r.partial, b)
		}
	case len(r.partial) == 0, b < ' ' && !inString: // terminals execute control characters even inside an escape sequence
		out = append(out, b)
	default:
		if len(r.partial) < maxSequence {
			r.partial = append(r.partial, b)
		}
		introducer := len(r.partial) == 2 && strings.IndexByte("[]P_^X", b) >= 0
		if inString || introducer || b < '0' || (r.partial[1] == '[' && b < '@') {
			break
		}
		if len(r.partial) < maxSequence && b <= '~' {
			out = append(out, r.sequence(r.partial)...)
		}
		r.partial = r.partial[:0]
	}

	return out
}

// sequence filters one complete escape sequence. It drops queries and defers any attempt to enable one of
// the reportingModes.
func (r *replay) sequence(s []byte) []byte {
	if s[1] != '[' {
		if s[1] == 'Z' || s[1] == '\\' { // drop the DECID query and string terminators; add() terminates strings itself
			return nil
		}
		return s
	}

	function := string(bytes.Map(func(c rune) rune { // the sequence without its numbers
		if c >= '0' && c <= ';' {
			return -1
		}
		return c
	}, s[2:]))

	switch function {
	case "n", "?n", "c", ">c", "=c", "t", "x", "$p", "?$p", ">q", "?u", "?S", "?m", "?g", "$w", "$u", "&u", "*y", "'|", `"v`, "#R", "#|":
		return nil
	case "r":
		r.margins = true
	case "?h", "?l":
		var others []string
		for mode := range strings.SplitSeq(string(s[3:len(s)-1]), ";") {
			r.reporting = slices.DeleteFunc(r.reporting, func(m string) bool { return m == mode })
			if function == "?h" && slices.Contains(reportingModes, mode) {
				r.reporting = append(r.reporting, mode)
			} else {
				others = append(others, mode)
			}
		}

		if others == nil {
			return nil
		}

		return []byte("\x1b[?" + strings.Join(others, ";") + function[1:])
	}

	return s
}

// knownString reports whether a control string sets a title, a directory, a link or a color.
func knownString(s string) bool {
	switch code, rest, _ := strings.Cut(s, ";"); code {
	case "]0", "]1", "]2", "]7", "]8", "]104", "]110", "]111", "]112":
		return true
	case "]4", "]10", "]11", "]12":
		return !strings.Contains(rest, "?")
	}
	return false
}

// withoutQueries removes terminal queries from data, which begins at the offset f.at. It filters only
// output that existed when the client attached.
func (f *follower) withoutQueries(data []byte) []byte {
	if f.replay == nil {
		return data
	}

	old := max(0, min(int64(len(data)), f.replayEnd-f.at))
	out := f.replay.filter(data[:old])
	if f.at+old >= f.replayEnd {
		if f.replay.margins && f.joins && !f.reconnected && f.Skipped != nil { // the region was meant for another window
			out = append(out, ansi.ResetMargins...)
		}
		out = append(append(out, f.replay.end()...), data[old:]...)
		f.replay = nil
	}

	return out
}

// QueryFilter strips terminal queries from stored output that does not come through Attach. The zero value is ready.
type QueryFilter struct{ replay replay }

// Strip returns the data without the queries. It holds back a sequence that is not complete yet.
func (q *QueryFilter) Strip(data []byte) []byte { return q.replay.filter(data) }
