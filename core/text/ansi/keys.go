package ansi

import (
	"bytes"
	"slices"
	"strings"
)

// Key is the character that a key sends on a plain terminal, or one of the constants below.
type Key rune

// Input that is not a character.
const (
	OtherKey    Key = -1 - iota // such as an arrow, or a letter with Alt
	NonKeyInput                 // a report of the terminal, the release of a key, or a modifier alone
	PasteStart
	PasteEnd
)

// Numbers of kitty's keyboard protocol. modifyOtherKeys has the same modifiers.
const (
	modShift   = 1
	modControl = 4
	modLocks   = 64 | 128

	eventRelease  = 3
	keypadEnter   = 57414
	firstModifier = 57441
	lastModifier  = 57454
)

// DecodeKey decodes one complete control sequence of a terminal's input, from ESC [ to its final byte.
func DecodeKey(sequence []byte) Key {
	final := sequence[len(sequence)-1]
	parameters := string(sequence[2 : len(sequence)-1])
	at := func(field, part int) int {
		return parseParameter(nthField(nthField(parameters, ";", field), ":", part))
	}
	code := at(0, 0)
	modifiers := max(at(1, 0)-1, 0) &^ modLocks

	isReport := strings.IndexByte("IORcnty", final) >= 0 || strings.ContainsAny(parameters, "?>")
	switch {
	case isReport, at(1, 1) == eventRelease:
		return NonKeyInput
	case final == '~' && code == 200:
		return PasteStart
	case final == '~' && code == 201:
		return PasteEnd
	case final == '~' && code == 27:
		return keyWithModifiers(at(2, 0), modifiers)
	case final != 'u':
		return OtherKey
	case code >= firstModifier && code <= lastModifier:
		return NonKeyInput
	case at(2, 0) != 0: // the text that the key has produced
		return Key(at(2, 0))
	case code == keypadEnter:
		code = '\r'
	case modifiers&modShift != 0 && at(0, 1) != 0:
		code = at(0, 1)
	case modifiers == modShift && code == '`': // the terminal does not name the shifted key, so assume the US layout
		code = '~'
	case modifiers&modShift != 0:
		return OtherKey
	case modifiers == modControl && code > '~': // the key's place in the US layout
		code = at(0, 2)
	}

	return keyWithModifiers(code, modifiers)
}

func keyWithModifiers(code, modifiers int) Key {
	switch modifiers &^ modShift {
	case 0:
		return Key(code)
	case modControl:
		return ControlKey(rune(code))
	}
	return OtherKey
}

// ControlKey returns the key that is Ctrl with a character, or OtherKey if ASCII has no such control character.
func ControlKey(char rune) Key {
	if (char >= '@' && char <= '_') || (char >= 'a' && char <= 'z') {
		return Key(char & 0x1f)
	}
	return OtherKey
}

func nthField(list, separator string, n int) string {
	for range n {
		_, list, _ = strings.Cut(list, separator)
	}
	item, _, _ := strings.Cut(list, separator)
	return item
}

// HasUserAction reports whether a piece of input contains an action of a user. The terminal's reports and mouse movements
// do not count.
func HasUserAction(input []byte) bool {
	for len(input) > 0 {
		if size := mouseMotionLen(input); size > 0 {
			input = input[size:]
			continue
		}
		key, size := decodeFirstKey(input)
		if key != NonKeyInput {
			isCutReport := size == 1 && key == Escape && len(input) > 2 && strings.IndexByte("[]P_", input[1]) >= 0
			return !isCutReport
		}
		input = input[size:]
	}

	return false
}

// mouseMotionLen returns the length of the mouse movement at the start of the input, or 0.
func mouseMotionLen(input []byte) int {
	const motion, offset, x10Size = 32, 32, 6
	_, size := decodeFirstKey(input)
	if size < 3 || input[1] != '[' || (input[size-1] != 'M' && input[size-1] != 'm') {
		return 0
	}

	first := nthField(string(input[2:size-1]), ";", 0)
	button := 0
	switch {
	case strings.HasPrefix(first, "<"): // the SGR encoding
		button = parseParameter(first[1:])
	case first != "": // urxvt's
		button = parseParameter(first) - offset
	case len(input) >= x10Size:
		button = int(input[3]) - offset
		size = x10Size
	}

	if button&motion == 0 {
		return 0
	}

	return size
}

// StripTypedKeys removes what a user typed from a terminal's input. It keeps Ctrl-C, the terminal's reports, for which a program
// may be waiting, and the brackets of a paste, without which a program could stay in paste mode.
func StripTypedKeys(input []byte) (kept []byte) {
	for len(input) > 0 {
		key, size := decodeFirstKey(input)
		if key == ControlKey('c') || key == NonKeyInput || key == PasteStart || key == PasteEnd {
			kept = append(kept, input[:size]...)
		}
		input = input[size:]
	}
	return kept
}

// HasKey reports whether a terminal's input contains a key.
func HasKey(input []byte, want Key) bool {
	for len(input) > 0 {
		key, size := decodeFirstKey(input)
		if key == want {
			return true
		}
		input = input[size:]
	}
	return false
}

// decodeFirstKey decodes the start of the input. It treats the bytes of an incomplete sequence as separate keys.
func decodeFirstKey(input []byte) (key Key, size int) {
	if len(input) < 3 || input[0] != Escape {
		return Key(input[0]), 1
	}

	isControl := input[1] == '['
	end := 2 + slices.IndexFunc(input[2:], func(b byte) bool { return b < ' ' || (isControl && b >= '@') })
	switch {
	case end < 2:
	case isControl && input[end] >= '@':
		return DecodeKey(input[:end+1]), end + 1
	case strings.IndexByte("]P_", input[1]) < 0:
	case input[end] == bell:
		return NonKeyInput, end + 1
	case bytes.HasPrefix(input[end:], []byte{Escape, '\\'}):
		return NonKeyInput, end + 2
	}

	return Escape, 1
}
