package agentclient

import (
	"bytes"
	"slices"
	"strings"

	"fleet.example/fleet/core/text/ansi"
)

// replayFilter removes terminal queries from old output of a session. A terminal answers a query such as
// ESC [ 6 n by sending input. The program that asked is long gone, so the answer would reach a shell as
// input.
//
// The syntax is that of ECMA-48. The queries are those in "XTerm Control Sequences". Control strings
// have too many dialects to list their queries, so replayFilter keeps only the strings that isSafeControlString accepts.
type replayFilter struct {
	partialSequence        []byte   // the incomplete escape sequence read so far, if any
	deferredReportingModes []string // the entries of reportingModes that the replayed output has enabled
	hasScrollRegion        bool     // the replayed output has set a scrolling region
}

const (
	enquiry    = 0x05
	bell       = 0x07
	cancelByte = 0x18
	substitute = 0x1a
	escape     = 0x1b

	// maxSequenceBytes is the maximum length of an escape sequence, in bytes. replayFilter removes longer ones.
	maxSequenceBytes = 4096
)

// reportingModes are the DEC private modes that make a terminal report its focus, color scheme or size.
// Enabling one can trigger a report at once. They are therefore enabled only after the replay, and only if the
// remote program has left them on.
var reportingModes = []string{"1004", "2031", "2048"}

// filter returns p with terminal queries removed.
func (r *replayFilter) filter(p []byte) []byte {
	out := make([]byte, 0, len(p))
	for _, b := range p {
		out = r.filterByte(out, b)
	}
	return out
}

// finish finishes the replay. It returns the bytes to write before live output begins.
func (r *replayFilter) finish() (out []byte) {
	for _, mode := range r.deferredReportingModes {
		out = append(out, "\x1b[?"+mode+"h"...)
	}
	return append(out, r.partialSequence...)
}

// filterByte reads one byte, and appends plain text and complete sequences to out. It drops queries.
func (r *replayFilter) filterByte(out []byte, b byte) []byte {
	inString := len(r.partialSequence) >= 2 && strings.IndexByte("]P_^X", r.partialSequence[1]) >= 0
	switch {
	case b == enquiry:
	case b == escape, b == cancelByte, b == substitute, b == bell && inString:
		if inString && len(r.partialSequence) < maxSequenceBytes && isSafeControlString(string(r.partialSequence[1:])) {
			out = append(append(out, r.partialSequence...), bell)
		}
		if r.partialSequence = r.partialSequence[:0]; b == escape {
			r.partialSequence = append(r.partialSequence, b)
		}
	case len(r.partialSequence) == 0, b < ' ' && !inString: // terminals execute control characters even inside an escape sequence
		out = append(out, b)
	default:
		if len(r.partialSequence) < maxSequenceBytes {
			r.partialSequence = append(r.partialSequence, b)
		}
		introducer := len(r.partialSequence) == 2 && strings.IndexByte("[]P_^X", b) >= 0
		if inString || introducer || b < '0' || (r.partialSequence[1] == '[' && b < '@') {
			break
		}
		if len(r.partialSequence) < maxSequenceBytes && b <= '~' {
			out = append(out, r.filterSequence(r.partialSequence)...)
		}
		r.partialSequence = r.partialSequence[:0]
	}

	return out
}

// filterSequence filters one complete escape sequence. It drops queries and defers any attempt to enable one of
// the reportingModes.
func (r *replayFilter) filterSequence(s []byte) []byte {
	if s[1] != '[' {
		if s[1] == 'Z' || s[1] == '\\' { // drop the DECID query and string terminators; filterByte() terminates strings itself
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
		r.hasScrollRegion = true
	case "?h", "?l":
		var others []string
		for mode := range strings.SplitSeq(string(s[3:len(s)-1]), ";") {
			r.deferredReportingModes = slices.DeleteFunc(r.deferredReportingModes, func(m string) bool { return m == mode })
			if function == "?h" && slices.Contains(reportingModes, mode) {
				r.deferredReportingModes = append(r.deferredReportingModes, mode)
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

// isSafeControlString reports whether a control string sets a title, a directory, a link or a color.
func isSafeControlString(s string) bool {
	switch code, rest, _ := strings.Cut(s, ";"); code {
	case "]0", "]1", "]2", "]7", "]8", "]104", "]110", "]111", "]112":
		return true
	case "]4", "]10", "]11", "]12":
		return !strings.Contains(rest, "?")
	}
	return false
}

// withoutQueries removes terminal queries from data, which begins at the offset f.outputOffset. It filters only
// output that existed when the client attached.
func (f *sessionFollower) withoutQueries(data []byte) []byte {
	if f.queryFilter == nil {
		return data
	}

	old := max(0, min(int64(len(data)), f.replayEndOffset-f.outputOffset))
	out := f.queryFilter.filter(data[:old])
	if f.outputOffset+old >= f.replayEndOffset {
		isNewWindow := f.joinsExisting && !f.reconnected && f.OnOutputSkipped != nil
		if f.queryFilter.hasScrollRegion && isNewWindow { // the region was meant for another window
			out = append(out, ansi.ResetMargins...)
		}
		out = append(append(out, f.queryFilter.finish()...), data[old:]...)
		f.queryFilter = nil
	}

	return out
}

// QueryFilter strips terminal queries from stored output that does not come through Attach. The zero value is ready.
type QueryFilter struct{ replay replayFilter }

// Strip returns the data without the queries. It holds back a sequence that is not complete yet.
func (q *QueryFilter) Strip(data []byte) []byte { return q.replay.filter(data) }
