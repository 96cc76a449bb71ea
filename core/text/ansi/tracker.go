// Package ansi reads the escape sequences between a program and its terminal: modes, titles and alerts in the output,
// and keys in the input. The sources are ECMA-48, "XTerm Control Sequences" and kitty's keyboard protocol.
//
// The invariant: after any output, Modes.ResetSequences takes a terminal to its default modes, and Modes.ApplySequences
// takes it back. It does not matter how the output is split into writes, and a Tracker's memory is bounded.
//
// A Tracker is cheap enough for live output. It knows neither the cursor's position nor the text; a Screen adds those.
package ansi

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"slices"
	"strings"
)

// Control characters.
const (
	Escape = 0x1b
	// Cancel makes a terminal drop an incomplete escape sequence.
	Cancel = 0x18

	bell       = 0x07
	substitute = 0x1a
	del        = 0x7f
)

// maxSequenceBytes is how many bytes of a sequence a Tracker keeps. It cuts longer titles and notifications.
const maxSequenceBytes = 256

// BellAlert is the Tracker.LastAlert for a bell.
const BellAlert = "bell"

type parserState uint8

const (
	inText parserState = iota
	afterEscape
	inCSI           // after ESC [
	inOSC           // after ESC ]
	inControlString // in any other control string, such as an image
)

// Tracker follows a program's output. The zero value is ready. It is not safe for concurrent use.
type Tracker struct {
	Modes Modes
	Title string
	// LastAlert is the text of the last desktop notification, or else BellAlert after a bell. The caller clears it.
	LastAlert string
	// OnQuery, if set, is called by FeedOutput with each query, and the length of the output up to its end.
	OnQuery func(query TerminalQuery, end int)

	state               parserState
	introducer          byte   // the byte after ESC
	sequence            []byte // without its introducer
	partialNotification string // the text of a kitty notification whose last part is still to come
}

// InSequence reports whether the output so far ends inside an escape sequence.
func (t *Tracker) InSequence() bool { return t.state != inText }

// IncompleteSequence returns the start of the sequence in which the output ends, unless that is a control string.
func (t *Tracker) IncompleteSequence() []byte {
	switch t.state {
	case afterEscape:
		return append([]byte{Escape}, t.sequence...)
	case inCSI:
		return append([]byte{Escape, '['}, t.sequence...)
	}
	return nil
}

// FeedOutput reads the next piece of output.
func (t *Tracker) FeedOutput(output []byte) {
	if t.state == inText && bytes.IndexByte(output, Escape) < 0 && bytes.IndexByte(output, bell) < 0 {
		return
	}

	for i, b := range output {
		if t.state == inText && b >= ' ' {
			continue
		}
		if t.OnQuery != nil && (b >= '@' || b < ' ') {
			t.reportQueries(b, i+1)
		}
		t.scanByte(b)
	}
}

// reportQueries calls OnQuery if the next byte completes a query.
func (t *Tracker) reportQueries(next byte, end int) {
	isString := t.state == inOSC || t.state == inControlString
	switch {
	case t.state == inCSI && next >= '@':
		if query := queryOfCSI(t.sequence, next); query != noQuery {
			t.OnQuery(query, end)
		}
	case isString && (next == bell || next == Escape):
		for _, query := range queriesOfControlString(t.introducer, string(t.sequence)) {
			t.OnQuery(query, end)
		}
	}
}

func (t *Tracker) scanByte(b byte) {
	switch {
	case b == Escape:
		t.finishOSC()
		t.state = afterEscape
		t.sequence = t.sequence[:0]
	case b == Cancel, b == substitute:
		t.state = inText
	case b == bell && (t.state == inOSC || t.state == inControlString):
		t.finishOSC()
		t.state = inText
	case b == bell:
		t.LastAlert = cmp.Or(t.LastAlert, BellAlert)
	case b < ' ':
	case t.state == afterEscape && b >= '0':
		t.endEscape(b)
	case t.state == inCSI && b >= '@':
		t.state = inText
		if len(t.sequence) < maxSequenceBytes {
			t.Modes.applyCSI(t.sequence, b)
		}
	case len(t.sequence) < maxSequenceBytes:
		t.sequence = append(t.sequence, b)
	}
}

func (t *Tracker) endEscape(final byte) {
	t.state = inText
	if len(t.sequence) > 0 { // such as the choice of a character set
		return
	}

	t.introducer = final
	switch final {
	case '[':
		t.state = inCSI
	case ']':
		t.state = inOSC
	case 'P', '_', '^', 'X':
		t.state = inControlString
	case '=', '>':
		t.Modes.applicationKeypad = final == '='
	case 'c':
		t.Modes = Modes{}
	}
}

func (t *Tracker) finishOSC() {
	if t.state != inOSC {
		return
	}

	code, text, _ := strings.Cut(strings.ToValidUTF8(string(t.sequence), ""), ";")
	first, rest, _ := strings.Cut(text, ";")
	switch {
	case code == "0", code == "2":
		t.Title = text
	case code == "9" && parseParameter(first) == 0: // a number selects another function, such as a progress bar
		t.LastAlert = cmp.Or(text, BellAlert)
	case code == "777" && first == "notify":
		t.LastAlert = cmp.Or(strings.Replace(rest, ";", ": ", 1), BellAlert)
	case code == "99":
		t.addNotificationPart(strings.Split(first, ":"), rest)
	}
}

// addNotificationPart reads one sequence of kitty's notification protocol, which sends the title and the body separately.
func (t *Tracker) addNotificationPart(metadata []string, payload string) {
	has := func(item string) bool { return slices.Contains(metadata, item) }
	if has("p=?") || has("p=close") || has("p=alive") {
		return
	}

	if has("e=1") {
		decoded, _ := base64.StdEncoding.DecodeString(payload) // of a cut sequence, the start is still decoded
		payload = strings.ToValidUTF8(string(decoded), "")
	}

	isText := payload != "" && !has("p=icon") && !has("p=buttons")
	if isText && len(t.partialNotification) < maxSequenceBytes {
		t.partialNotification = strings.TrimPrefix(t.partialNotification+": "+payload, ": ")
	}

	if !has("d=0") {
		t.LastAlert = cmp.Or(t.partialNotification, BellAlert)
		t.partialNotification = ""
	}
}

// parseParameter returns the value of a parameter, or 0 if it is missing or invalid.
func parseParameter(parameter string) int {
	n := 0
	for _, digit := range []byte(parameter) {
		n = 10*n + int(digit-'0')
		if digit-'0' > 9 || n >= 1<<24 {
			return 0
		}
	}
	return n
}
