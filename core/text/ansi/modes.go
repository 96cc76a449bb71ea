package ansi

import (
	"fmt"
	"slices"
	"strings"
)

// switches lists the private modes that are independent of each other: cursor keys, line wrap, cursor visibility, the
// formats of mouse reports, other reports, bracketed paste and synchronized output.
var switches = [...]int{1, 7, 25, 1005, 1015, 1006, 1016, 1004, 2031, 2048, 2004, 2026}

func isOnByDefault(mode int) bool { return mode == 7 || mode == 25 }

// Modes has the settings of a terminal that outlast a redraw. The zero value has the defaults.
type Modes struct {
	changed     [len(switches)]bool
	alternate   int // the private mode that has selected the alternate screen
	mouse       int // the private mode that has turned mouse reports on
	keypad      bool
	margins     bool // a scrolling region is set
	cursorShape int
	otherKeys   int // the level of xterm's modifyOtherKeys

	mainKeys, alternateKeys keyStack
}

// IsAlternate reports whether the alternate screen is in use, as by a full-screen program.
func (m *Modes) IsAlternate() bool { return m.alternate != 0 }

// ReportsFocus reports whether the program wants FocusIn and FocusOut.
func (m *Modes) ReportsFocus() bool { return m.changed[slices.Index(switches[:], 1004)] }

// wraps reports whether text continues in the next row after the last column.
func (m *Modes) wraps() bool { return !m.changed[slices.Index(switches[:], 7)] }

// apply interprets a control sequence.
func (m *Modes) apply(parameters []byte, final byte) {
	var marker byte
	if len(parameters) > 0 && parameters[0] >= '<' {
		marker = parameters[0]
		parameters = parameters[1:]
	}

	if marker == 0 && final != 'r' && final != 'q' { // colors and movements are most of the output
		return
	}

	first, second, _ := strings.Cut(string(parameters), ";")
	switch {
	case marker == '?' && (final == 'h' || final == 'l'):
		for mode := range strings.SplitSeq(string(parameters), ";") {
			m.setPrivate(number(mode), final == 'h')
		}
	case marker == '>' && (final == 'm' || final == 'n') && (first == "4" || first == ""):
		m.otherKeys = number(second)
	case marker == 0 && final == 'r':
		m.margins = len(parameters) > 0
	case marker == 0 && final == 'q' && strings.HasSuffix(first, " "):
		m.cursorShape = number(strings.TrimSpace(first))
	case final == 'u' && m.alternate != 0:
		m.alternateKeys.apply(marker, number(first), number(second))
	case final == 'u':
		m.mainKeys.apply(marker, number(first), number(second))
	}
}

func (m *Modes) setPrivate(mode int, on bool) {
	selected := 0
	if on {
		selected = mode
	}

	switch mode {
	case 47, 1047, 1049:
		m.alternate = selected
		if !on {
			m.alternateKeys = keyStack{}
		}
	case 9, 1000, 1002, 1003:
		m.mouse = selected
	}

	if i := slices.Index(switches[:], mode); i >= 0 {
		m.changed[i] = on != isOnByDefault(mode)
	}
}

// Set returns the sequences that take a terminal from its defaults to these modes. It leaves out the scrolling region,
// which depends on the window's size.
func (m Modes) Set() []byte {
	out := m.mainKeys.appendSet(nil)
	out = appendPrivate(out, m.alternate, true)
	out = m.alternateKeys.appendSet(out)
	out = m.appendSwitches(out, true)
	if m.otherKeys != 0 {
		out = fmt.Appendf(out, "\x1b[>4;%dm", m.otherKeys)
	}
	if m.cursorShape != 0 {
		out = fmt.Appendf(out, "\x1b[%d q", m.cursorShape)
	}

	if m.keypad {
		out = append(out, "\x1b="...)
	}

	return out
}

// ResetMargins makes the whole window scroll, and keeps the cursor in its place.
const ResetMargins = "\x1b7\x1b[r\x1b8"

// Reset returns the sequences that take a terminal from these modes to its defaults, also for colors. It returns nothing if
// no mode is changed.
func (m Modes) Reset() []byte {
	if m == (Modes{}) {
		return nil
	}

	out := m.alternateKeys.appendReset(nil)
	out = appendPrivate(out, m.alternate, false)
	out = m.mainKeys.appendReset(out)
	out = m.appendSwitches(out, false)
	if m.margins {
		out = append(out, ResetMargins...)
	}
	if m.otherKeys != 0 {
		out = append(out, "\x1b[>4m"...)
	}

	if m.cursorShape != 0 {
		out = append(out, "\x1b[0 q"...)
	}

	return append(out, "\x1b>\x1b[m"...)
}

func (m Modes) appendSwitches(out []byte, change bool) []byte {
	out = appendPrivate(out, m.mouse, change)
	for i, mode := range switches {
		if m.changed[i] {
			out = appendPrivate(out, mode, change != isOnByDefault(mode))
		}
	}
	return out
}

func appendPrivate(out []byte, mode int, on bool) []byte {
	switch {
	case mode == 0:
		return out
	case on:
		return fmt.Appendf(out, "\x1b[?%dh", mode)
	}
	return fmt.Appendf(out, "\x1b[?%dl", mode)
}

// keyStack has the flags of kitty's keyboard protocol for one screen. flags[depth] is in force.
type keyStack struct {
	flags [9]uint8
	depth int
}

func (s *keyStack) apply(marker byte, value, how int) {
	const add, remove = 2, 3
	switch {
	case marker == '>':
		s.depth = min(s.depth+1, len(s.flags)-1)
		s.flags[s.depth] = uint8(value)
	case marker == '<':
		s.depth = max(s.depth-max(value, 1), 0)
		clear(s.flags[s.depth+1:])
	case marker == '=' && how == add:
		s.flags[s.depth] |= uint8(value)
	case marker == '=' && how == remove:
		s.flags[s.depth] &^= uint8(value)
	case marker == '=':
		s.flags[s.depth] = uint8(value)
	}
}

func (s keyStack) appendSet(out []byte) []byte {
	if s.flags[0] != 0 {
		out = fmt.Appendf(out, "\x1b[=%du", s.flags[0])
	}
	for _, flags := range s.flags[1 : s.depth+1] {
		out = fmt.Appendf(out, "\x1b[>%du", flags)
	}
	return out
}

func (s keyStack) appendReset(out []byte) []byte {
	if s.depth > 0 {
		out = fmt.Appendf(out, "\x1b[<%du", s.depth)
	}
	if s.flags[0] != 0 {
		out = append(out, "\x1b[=0u"...)
	}
	return out
}
