package ansi

import (
	"slices"
	"strings"
)

// Query is a control sequence to which a terminal responds with input.
type Query int

// The queries that programs commonly wait for.
const (
	noQuery Query = iota
	CursorQuery
	StatusQuery
	AttributesQuery
	VersionQuery // the secondary device attributes
	FocusQuery   // enables focus reports
)

// The reports of a terminal whose window gains or loses focus.
const (
	FocusIn  = "\x1b[I"
	FocusOut = "\x1b[O"
)

// queryOf classifies a control sequence.
func queryOf(parameters string, final byte) Query {
	switch parameters + string(final) {
	case "6n":
		return CursorQuery
	case "5n":
		return StatusQuery
	case "c", "0c":
		return AttributesQuery
	case ">c", ">0c":
		return VersionQuery
	}
	if modes, isPrivate := strings.CutPrefix(parameters, "?"); isPrivate && final == 'h' && slices.Contains(strings.Split(modes, ";"), "1004") {
		return FocusQuery
	}
	return noQuery
}

// FixedAnswer returns the response of a VT100, which claims no feature that the user's terminal might not have. It returns ""
// if the response depends on the terminal's state.
func (q Query) FixedAnswer() string {
	switch q {
	case StatusQuery:
		return "\x1b[0n"
	case AttributesQuery:
		return "\x1b[?1;2c"
	case VersionQuery:
		return "\x1b[>0;0;0c"
	}
	return ""
}
