package assignments

import (
	"slices"
	"strings"
)

// char is one byte of a word, after the removal of quotes.
type char struct {
	from, to    int32 // its bytes in the concatenated arguments, including any backslash
	b           byte
	isExpansion bool // it stands for a variable or a substitution
}

type word []char

// newWord returns an argument that begins at an offset.
func newWord(arg string, offset int) word {
	w := make(word, len(arg))
	for i := range w {
		w[i] = char{from: int32(offset + i), to: int32(offset + i + 1), b: arg[i]}
	}
	return w
}

func (w word) String() string {
	b := make([]byte, len(w))
	for i, c := range w {
		b[i] = c.b
	}
	return string(b)
}

// nameLen returns how many of the first bytes can be part of a variable's name.
func (w word) nameLen() int {
	const nameBytes = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_"
	return len(w) - len(strings.TrimLeft(w.String(), nameBytes))
}

func (w word) isAssignment() bool {
	n := w.nameLen()
	return n > 0 && strings.HasPrefix(w[n:].String(), "=")
}

const (
	endOfText    = 0 // no argument contains a NUL byte
	blanks       = " \t"
	separators   = ";&|\n"
	redirections = "<>"
	wordEnds     = blanks + separators + redirections + "()"
)

// scanner splits a script into simple commands, and passes them to its masker.
type scanner struct {
	*masker
	rest  word
	depth int
}

func (s *scanner) peek() byte {
	if len(s.rest) == 0 {
		return endOfText
	}
	return s.rest[0].b
}

func (s *scanner) isAt(bytes string) bool { return strings.IndexByte(bytes, s.peek()) >= 0 }

// next consumes a byte. The text must not be at its end.
func (s *scanner) next() char {
	c := s.rest[0]
	s.rest = s.rest[1:]
	return c
}

// takeUntil consumes and returns the text before the next b, or all of it.
func (s *scanner) takeUntil(b byte) word {
	n := slices.IndexFunc(s.rest, func(c char) bool { return c.b == b })
	if n < 0 {
		n = len(s.rest)
	}

	taken := s.rest[:n]
	s.rest = s.rest[n:]
	return taken
}

func (s *scanner) skip(bytes string) {
	for s.isAt(bytes) {
		s.next()
	}
}

func (s *scanner) skipOne() {
	if len(s.rest) > 0 {
		s.next()
	}
}

// scanCommands consumes commands, and the byte that closes them.
func (s *scanner) scanCommands(closer byte) {
	for len(s.rest) > 0 {
		s.maskCommand(s.scanSimpleCommand(), s.depth)

		separator := s.peek()
		s.skipOne()
		switch separator {
		case closer:
			return
		case '(':
			s.scanParentheses()
		}
	}
}

// scanParentheses follows an opening parenthesis. It gives up on a script that nests too deeply.
func (s *scanner) scanParentheses() {
	if s.depth >= maxDepth {
		s.rest = nil
		return
	}

	s.depth++
	s.scanCommands(')')
	s.depth--
}

// scanSimpleCommand returns the words before the next separator or parenthesis.
func (s *scanner) scanSimpleCommand() (words []word) {
	for {
		s.skip(blanks)
		switch {
		case len(s.rest) == 0, s.isAt(separators + "()"):
			return words
		case s.peek() == '#':
			s.takeUntil('\n')
		case s.isAt(redirections):
			s.skip(redirections + "&|")
			s.skip(blanks)
			s.scanWord()
		case strings.HasPrefix(s.rest[:min(len(s.rest), 2)].String(), "\\\n"):
			s.rest = s.rest[2:]
		default:
			w := s.scanWord()
			isDescriptor := s.isAt(redirections) && strings.Trim(w.String(), "0123456789") == ""
			if !isDescriptor {
				words = append(words, w)
			}
		}
	}
}

func (s *scanner) scanWord() (w word) {
	for len(s.rest) > 0 && !s.isAt(wordEnds) {
		switch c := s.next(); c.b {
		case '\'':
			w = append(w, s.takeUntil('\'')...)
			s.skipOne()
		case '"':
			w = append(w, s.scanDoubleQuoted()...)
		case '\\':
			w = append(w, s.scanEscaped(c)...)
		case '$':
			w = append(w, s.scanUnquotedDollar(c)...)
		case '`':
			w = append(w, s.scanExpansion(c))
		default:
			w = append(w, c)
		}
	}
	return w
}

// scanUnquotedDollar also understands $'…', which is how bash's printf %q quotes.
func (s *scanner) scanUnquotedDollar(dollar char) (w word) {
	if s.peek() != '\'' {
		return word{s.scanExpansion(dollar)}
	}

	s.next()
	for len(s.rest) > 0 && s.peek() != '\'' {
		if c := s.next(); c.b == '\\' {
			w = append(w, s.scanEscaped(c)...)
		} else {
			w = append(w, c)
		}
	}
	s.skipOne()
	return w
}

func (s *scanner) scanDoubleQuoted() (w word) {
	for len(s.rest) > 0 {
		switch c := s.next(); {
		case c.b == '"':
			return w
		case c.b == '\\' && s.isAt("$`\"\\\n"):
			w = append(w, s.scanEscaped(c)...)
		case c.b == '$', c.b == '`':
			w = append(w, s.scanExpansion(c))
		default:
			w = append(w, c)
		}
	}
	return w
}

// scanEscaped returns the byte after a backslash, or nothing at the end of a line.
func (s *scanner) scanEscaped(backslash char) word {
	if len(s.rest) == 0 || s.peek() == '\n' {
		s.skipOne()
		return nil
	}

	c := s.next()
	c.from = backslash.from
	return word{c}
}

// scanExpansion returns the $ or ` that stands for an expansion. It examines and consumes the commands of a substitution.
func (s *scanner) scanExpansion(c char) char {
	switch {
	case c.isExpansion: // an outer shell has replaced it
	case c.b == '`':
		inner := scanner{masker: s.masker, rest: s.takeUntil('`'), depth: s.depth + 1}
		inner.scanCommands(endOfText)
		s.skipOne()
	case s.peek() == '(':
		s.next()
		s.scanParentheses()
	case len(s.rest) == 0, s.isAt(wordEnds + `"`): // a lone $ is literal
		return c
	}

	c.isExpansion = true
	return c
}
