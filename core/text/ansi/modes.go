package ansi

import (
	"fmt"
	"slices"
	"strings"
)

// toggleModes lists the private modes that are independent of each other: cursor keys, line wrap, cursor visibility, the
// formats of mouse reports, other reports, bracketed paste and synchronized output.
var toggleModes = [...]int{1, 7, 25, 1005, 1015, 1006, 1016, 1004, 2031, 2048, 2004, 2026}

func isOnByDefault(mode int) bool { return mode == 7 || mode == 25 }

// Modes has the settings of a terminal that outlast a redraw. The zero value has the defaults.
type Modes struct {
	differsFromDefault  [len(toggleModes)]bool
	alternateScreenMode int // the private mode that has selected the alternate screen
	mouseMode           int // the private mode that has turned mouse reports on
	applicationKeypad   bool
	hasScrollRegion     bool // a scrolling region is set
	cursorShape         int
	modifyOtherKeys     int // the level of xterm's modifyOtherKeys

	mainKittyKeyFlags, alternateKittyKeyFlags kittyKeyFlagStack
}

// UsesAlternateScreen reports whether the alternate screen is in use, as by a full-screen program.
func (m *Modes) UsesAlternateScreen() bool { return m.alternateScreenMode != 0 }

// ReportsFocus reports whether the program wants FocusIn and FocusOut.
func (m *Modes) ReportsFocus() bool { return m.differsFromDefault[slices.Index(toggleModes[:], 1004)] }

// autoWraps reports whether text continues in the next row after the last column.
func (m *Modes) autoWraps() bool { return !m.differsFromDefault[slices.Index(toggleModes[:], 7)] }

// applyCSI interprets a control sequence.
func (m *Modes) applyCSI(parameters []byte, final byte) {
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
			m.setPrivateMode(parseParameter(mode), final == 'h')
		}
	case marker == '>' && changesModifyOtherKeys(first, final):
		m.modifyOtherKeys = parseParameter(second)
	case marker == 0 && final == 'r':
		m.hasScrollRegion = len(parameters) > 0
	case marker == 0 && final == 'q' && strings.HasSuffix(first, " "):
		m.cursorShape = parseParameter(strings.TrimSpace(first))
	case final == 'u' && m.alternateScreenMode != 0:
		m.alternateKittyKeyFlags.apply(marker, parseParameter(first), parseParameter(second))
	case final == 'u':
		m.mainKittyKeyFlags.apply(marker, parseParameter(first), parseParameter(second))
	}
}

// changesModifyOtherKeys reports whether a sequence that begins with "CSI >" sets or resets xterm's modifyOtherKeys.
func changesModifyOtherKeys(resource string, final byte) bool {
	isKeyModifierOption := final == 'm' || final == 'n'
	isAffected := resource == "4" || resource == "" // without a resource, it resets all of them
	return isKeyModifierOption && isAffected
}

func (m *Modes) setPrivateMode(mode int, on bool) {
	selected := 0
	if on {
		selected = mode
	}

	switch mode {
	case 47, 1047, 1049:
		m.alternateScreenMode = selected
		if !on {
			m.alternateKittyKeyFlags = kittyKeyFlagStack{}
		}
	case 9, 1000, 1002, 1003:
		m.mouseMode = selected
	}

	if i := slices.Index(toggleModes[:], mode); i >= 0 {
		m.differsFromDefault[i] = on != isOnByDefault(mode)
	}
}

// ApplySequences returns the sequences that take a terminal from its defaults to these modes. It leaves out the scrolling region,
// which depends on the window's size.
func (m Modes) ApplySequences() []byte {
	out := m.mainKittyKeyFlags.appendSet(nil)
	out = appendPrivateMode(out, m.alternateScreenMode, true)
	out = m.alternateKittyKeyFlags.appendSet(out)
	out = m.appendMouseAndToggleModes(out, true)
	if m.modifyOtherKeys != 0 {
		out = fmt.Appendf(out, "\x1b[>4;%dm", m.modifyOtherKeys)
	}
	if m.cursorShape != 0 {
		out = fmt.Appendf(out, "\x1b[%d q", m.cursorShape)
	}

	if m.applicationKeypad {
		out = append(out, "\x1b="...)
	}

	return out
}

// ResetMargins makes the whole window scroll, and keeps the cursor in its place.
const ResetMargins = "\x1b7\x1b[r\x1b8"

// ResetSequences returns the sequences that take a terminal from these modes to its defaults, also for colors. It returns
// nothing if no mode is changed.
func (m Modes) ResetSequences() []byte {
	if m == (Modes{}) {
		return nil
	}

	out := m.alternateKittyKeyFlags.appendReset(nil)
	out = appendPrivateMode(out, m.alternateScreenMode, false)
	out = m.mainKittyKeyFlags.appendReset(out)
	out = m.appendMouseAndToggleModes(out, false)
	if m.hasScrollRegion {
		out = append(out, ResetMargins...)
	}
	if m.modifyOtherKeys != 0 {
		out = append(out, "\x1b[>4m"...)
	}

	if m.cursorShape != 0 {
		out = append(out, "\x1b[0 q"...)
	}

	return append(out, "\x1b>\x1b[m"...)
}

func (m Modes) appendMouseAndToggleModes(out []byte, change bool) []byte {
	out = appendPrivateMode(out, m.mouseMode, change)
	for i, mode := range toggleModes {
		if m.differsFromDefault[i] {
			out = appendPrivateMode(out, mode, change != isOnByDefault(mode))
		}
	}
	return out
}

func appendPrivateMode(out []byte, mode int, on bool) []byte {
	switch {
	case mode == 0:
		return out
	case on:
		return fmt.Appendf(out, "\x1b[?%dh", mode)
	}
	return fmt.Appendf(out, "\x1b[?%dl", mode)
}

// kittyKeyFlagStack has the flags of kitty's keyboard protocol for one screen. flags[depth] is in force.
type kittyKeyFlagStack struct {
	flags [9]uint8
	depth int
}

func (s *kittyKeyFlagStack) apply(marker byte, value, how int) {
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

func (s kittyKeyFlagStack) appendSet(out []byte) []byte {
	if s.flags[0] != 0 {
		out = fmt.Appendf(out, "\x1b[=%du", s.flags[0])
	}
	for _, flags := range s.flags[1 : s.depth+1] {
		out = fmt.Appendf(out, "\x1b[>%du", flags)
	}
	return out
}

func (s kittyKeyFlagStack) appendReset(out []byte) []byte {
	if s.depth > 0 {
		out = fmt.Appendf(out, "\x1b[<%du", s.depth)
	}
	if s.flags[0] != 0 {
		out = append(out, "\x1b[=0u"...)
	}
	return out
}
