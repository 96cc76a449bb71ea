package ansi

import (
	"fmt"
	"strconv"
	"strings"
)

// style is the look of a character. The zero value is the default.
type style struct {
	attributes             uint16 // bit n stands for the SGR code n, from 1 (bold) to 9 (crossed out)
	foreground, background color
}

// color has its kind in the top byte, and the value below it. Kind 0 is one of the 16 basic colors, with its SGR code as
// the value, or 0 for the default.
type color uint32

// Kinds of color, as numbered in the SGR codes 38 and 48.
const (
	rgbColor     = 2
	paletteColor = 5
)

// SGR codes that are followed by a color.
const (
	setForeground     = 38
	setBackground     = 48
	setUnderlineColor = 58
)

// applySGR interprets the parameters of an SGR sequence.
func (st *style) applySGR(parameters string) {
	for more := true; more; {
		var field string
		field, parameters, more = strings.Cut(parameters, ";")
		codeText, details, hasDetails := strings.Cut(field, ":")
		code := parseParameter(codeText)

		var chosen color
		switch {
		case code != setForeground && code != setBackground && code != setUnderlineColor:
		case hasDetails:
			chosen, _, _ = cutColor(strings.Replace(details, "::", ":", 1), ":")
		default:
			chosen, parameters, more = cutColor(parameters, ";")
		}

		if code == 4 && details == "0" {
			code = 24 // no underline
		}
		st.applySGRCode(code, chosen)
	}
}

// cutColor reads a color from the start of a list.
func cutColor(list, separator string) (chosen color, rest string, more bool) {
	kindText, rest, more := strings.Cut(list, separator)
	kind := color(parseParameter(kindText))
	parts := 1
	if kind == rgbColor {
		parts = 3
	} else if kind != paletteColor {
		return 0, rest, more
	}

	for range parts {
		var part string
		part, rest, more = strings.Cut(rest, separator)
		chosen = chosen<<8 | color(parseParameter(part)&0xff)
	}

	return kind<<24 | chosen, rest, more
}

func (st *style) applySGRCode(code int, chosen color) {
	switch tens, ones := code/10, code%10; {
	case code == 0:
		*st = style{}
	case tens == 0:
		st.attributes |= 1 << code
	case code == 22: // neither bold nor faint
		st.attributes &^= 1<<1 | 1<<2
	case tens == 2 && ones > 2:
		st.attributes &^= 1 << ones
	case tens == 3 && ones > 7:
		st.foreground = chosen
	case tens == 4 && ones > 7:
		st.background = chosen
	case tens == 3, tens == 9 && ones <= 7:
		st.foreground = color(code)
	case tens == 4, tens == 10 && ones <= 7:
		st.background = color(code)
	}
}

// appendSGR appends the sequence that selects this style, whatever the current one is.
func (st style) appendSGR(out []byte) []byte {
	out = append(out, "\x1b[0"...)
	for code := range byte(10) {
		if st.attributes&(1<<code) != 0 {
			out = append(out, ';', '0'+code)
		}
	}
	out = st.foreground.appendSGRParams(out, setForeground)
	out = st.background.appendSGRParams(out, setBackground)
	return append(out, 'm')
}

func (c color) appendSGRParams(out []byte, code int) []byte {
	switch {
	case c == 0:
		return out
	case c>>24 == rgbColor:
		return fmt.Appendf(out, ";%d;2;%d;%d;%d", code, uint8(c>>16), uint8(c>>8), uint8(c))
	case c>>24 == paletteColor:
		return fmt.Appendf(out, ";%d;5;%d", code, uint8(c))
	}
	return strconv.AppendInt(append(out, ';'), int64(c), 10)
}
