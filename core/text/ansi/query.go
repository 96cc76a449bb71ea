package ansi

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
)

// TerminalQuery is a request to which a terminal responds with input. Its value is the form of that reply, after the ESC.
// In a control sequence, "*" stands for numeric parameters. For a control string, the value is only the beginning.
type TerminalQuery string

// The queries that programs commonly wait for.
const (
	noQuery            TerminalQuery = ""
	CursorQuery        TerminalQuery = "[*R"
	StatusQuery        TerminalQuery = "[*n"
	AttributesQuery    TerminalQuery = "[?*c"
	VersionQuery       TerminalQuery = "[>*c"  // the secondary device attributes
	EnableFocusReports TerminalQuery = "focus" // enables focus reports, which are not replies
)

// fixedQueries maps control sequences, without ESC [, to their replies.
var fixedQueries = map[string]TerminalQuery{
	"6n": CursorQuery, "5n": StatusQuery, "?6n": "[?*R",
	"c": AttributesQuery, "0c": AttributesQuery, ">c": VersionQuery, ">0c": VersionQuery, "=c": "P!|", "=0c": "P!|",
	">q": "P>|", ">0q": "P>|", // the terminal's name
	"?u": "[?*u", "?4m": "[>4*m", // keyboard protocols
	"?996n": "[?997*n",                                                                               // the color scheme
	"13t":   "[3;*t", "14t": "[4;*t", "15t": "[5;*t", "16t": "[6;*t", "18t": "[8;*t", "19t": "[9;*t", // position and sizes
}

// The reports of a terminal whose window gains or loses focus.
const (
	FocusIn  = "\x1b[I"
	FocusOut = "\x1b[O"
)

// queryOfCSI classifies a control sequence.
func queryOfCSI(parameters []byte, final byte) TerminalQuery {
	isPrivate := len(parameters) > 0 && parameters[0] == '?'
	if !isPrivate && strings.IndexByte("ncqtp", final) < 0 { // most output sets colors or moves the cursor
		return noQuery
	}

	text := string(parameters)
	switch mode, asksMode := strings.CutSuffix(text, "$"); {
	case asksMode && final == 'p':
		return TerminalQuery("[" + mode + ";*$y")
	case final == 'S': // graphics attributes
		return "[?*S"
	case final == 'h' && slices.Contains(strings.Split(text[1:], ";"), "1004"):
		return EnableFocusReports
	}

	return fixedQueries[text+string(final)]
}

// queriesOfControlString classifies a control string, which can hold several queries.
func queriesOfControlString(introducer byte, text string) (queries []TerminalQuery) {
	fields := strings.Split(text, ";")
	switch {
	case introducer == 'P' && strings.HasPrefix(text, "$q"): // a setting
		return []TerminalQuery{"P*$r"}
	case introducer == 'P' && strings.HasPrefix(text, "+q"): // terminfo capabilities
		return slices.Repeat([]TerminalQuery{"P*+r"}, len(fields))
	case introducer == '_' && strings.HasPrefix(text, "G") && strings.Contains(fields[0], "a=q"): // kitty's graphics
		return []TerminalQuery{"_G"}
	case introducer != ']':
		return nil
	}

	code := parseParameter(fields[0])
	for i, field := range fields[1:] {
		switch {
		case field != "?":
		case code == 4, code == 5, code == 52: // the palette and the clipboard
			queries = append(queries, TerminalQuery("]"+fields[0]+";"))
		case code >= 10 && code <= 19: // each further field means the next color
			queries = append(queries, TerminalQuery("]"+strconv.Itoa(code+i)+";"))
		}
	}

	return queries
}

// MatchReply returns the length of the reply to q at the start of the input, or 0. isCut says that the input ends inside what could
// be that reply. Escape alone or with one more byte is always a key.
func (q TerminalQuery) MatchReply(input []byte) (size int, isCut bool) {
	if len(input) < 3 || input[0] != Escape {
		return 0, false
	}

	rest := input[1:]
	for _, want := range []byte(q) {
		switch {
		case want == '*':
			rest = bytes.TrimLeft(rest, "0123456789;")
		case len(rest) == 0:
			return 0, true
		case rest[0] != want:
			return 0, false
		default:
			rest = rest[1:]
		}
	}

	size = len(input) - len(rest)
	if input[1] == '[' {
		return size, false
	}

	end := slices.IndexFunc(rest, func(b byte) bool { return b < ' ' })
	switch {
	case end < 0, string(rest[end:]) == "\x1b":
		return 0, true
	case rest[end] == bell:
		return size + end + 1, false
	case rest[end] == Escape && rest[end+1] == '\\':
		return size + end + 2, false
	}

	return 0, false
}

// VT100Reply returns the response of a VT100, which claims no feature that the user's terminal might not have. It returns ""
// if the response depends on the terminal's state.
func (q TerminalQuery) VT100Reply() string {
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
