package signerfile

import (
	"errors"
	"strings"
	"unicode"
	"unicode/utf8"
)

// shellSyntax has the characters with which a shell does more than to split a command into words.
const shellSyntax = "|&;<>()$`*?["

var errUnclosedQuote = errors.New("the command has an unterminated quote or a trailing backslash")

// ParseCommand splits a command into words as a shell does. An order runs without a shell, so a command that needs one,
// such as a pipeline, becomes the three words sh, -c and the text.
func ParseCommand(text string) ([]string, error) {
	isControl := func(r rune) bool { return r != '\t' && unicode.IsControl(r) }
	if !utf8.ValidString(text) || strings.ContainsFunc(text, isControl) {
		return nil, errors.New("the command must be one line of UTF-8 text")
	}

	var split splitter
	for _, r := range text {
		split.consume(r)
	}

	if split.quote != 0 || split.escaped {
		return nil, errUnclosedQuote
	}

	split.endWord()
	switch {
	case split.needsShell:
		return []string{"sh", "-c", text}, nil
	case len(split.words) == 0 || split.words[0] == "":
		return nil, errors.New("the command is empty")
	}

	return split.words, nil
}

// splitter splits a command into words, one character at a time.
type splitter struct {
	words      []string
	word       []rune
	inWord     bool
	quote      rune // the open quote, or 0
	escaped    bool // the previous character is a backslash that quotes the next one
	needsShell bool
}

func (s *splitter) consume(r rune) {
	switch {
	case s.escaped:
		if s.quote == '"' && !strings.ContainsRune("$`\"\\", r) {
			s.add('\\')
		}
		s.add(r)
		s.escaped = false
	case s.quote != 0 && r == s.quote:
		s.quote = 0
	case s.quote == '\'':
		s.add(r)
	case r == '\\':
		s.escaped = true
	case s.quote == '"':
		s.needsShell = s.needsShell || r == '$' || r == '`'
		s.add(r)
	case r == '\'' || r == '"':
		s.quote = r
		s.inWord = true
	case r == ' ' || r == '\t':
		s.endWord()
	default:
		startsSyntax := !s.inWord && (r == '~' || r == '#')
		assigns := r == '=' && len(s.words) == 0
		s.needsShell = s.needsShell || startsSyntax || assigns || strings.ContainsRune(shellSyntax, r)
		s.add(r)
	}
}

func (s *splitter) add(r rune) {
	s.word = append(s.word, r)
	s.inWord = true
}

func (s *splitter) endWord() {
	if s.inWord {
		s.words = append(s.words, string(s.word))
	}
	s.word = nil
	s.inWord = false
}

// FormatCommand reverses ParseCommand.
func FormatCommand(argv []string) string {
	words := make([]string, len(argv))
	for i, word := range argv {
		needsQuotes := func(r rune) bool { return !isPlain(r) && (r != '=' || i == 0) }
		words[i] = word
		if word == "" || strings.ContainsFunc(word, needsQuotes) {
			words[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}

func isPlain(r rune) bool {
	return unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("_-+.,:/@%", r)
}

// ScriptName returns the name under which a limited key runs the script in a file with this base name.
func ScriptName(base string) string {
	name := strings.Map(func(r rune) rune {
		if isPlain(r) && r != '/' {
			return r
		}
		return '_'
	}, base)
	if strings.Trim(name, ".-") == "" {
		return "script"
	}
	return name
}
