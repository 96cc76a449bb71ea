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

	if split.openQuote != 0 || split.escaped {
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
	words       []string
	currentWord []rune
	inWord      bool
	openQuote   rune // the open quote, or 0
	escaped     bool // the previous character is a backslash that quotes the next one
	needsShell  bool
}

func (s *splitter) consume(r rune) {
	switch {
	case s.escaped:
		if s.openQuote == '"' && !strings.ContainsRune("$`\"\\", r) {
			s.appendToWord('\\')
		}
		s.appendToWord(r)
		s.escaped = false
	case s.openQuote != 0 && r == s.openQuote:
		s.openQuote = 0
	case s.openQuote == '\'':
		s.appendToWord(r)
	case r == '\\':
		s.escaped = true
	case s.openQuote == '"':
		s.needsShell = s.needsShell || r == '$' || r == '`'
		s.appendToWord(r)
	case r == '\'' || r == '"':
		s.openQuote = r
		s.inWord = true
	case r == ' ' || r == '\t':
		s.endWord()
	default:
		startsSyntax := !s.inWord && (r == '~' || r == '#')
		assigns := r == '=' && len(s.words) == 0
		s.needsShell = s.needsShell || startsSyntax || assigns || strings.ContainsRune(shellSyntax, r)
		s.appendToWord(r)
	}
}

func (s *splitter) appendToWord(r rune) {
	s.currentWord = append(s.currentWord, r)
	s.inWord = true
}

func (s *splitter) endWord() {
	if s.inWord {
		s.words = append(s.words, string(s.currentWord))
	}
	s.currentWord = nil
	s.inWord = false
}

// FormatCommand reverses ParseCommand.
func FormatCommand(argv []string) string {
	words := make([]string, len(argv))
	for i, word := range argv {
		needsQuotes := func(r rune) bool { return !isShellSafe(r) && (r != '=' || i == 0) }
		words[i] = word
		if word == "" || strings.ContainsFunc(word, needsQuotes) {
			words[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}

func isShellSafe(r rune) bool {
	return unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("_-+.,:/@%", r)
}

// SanitizeScriptName returns the name under which a limited key runs the script in a file with this base name.
func SanitizeScriptName(base string) string {
	name := strings.Map(func(r rune) rune {
		if isShellSafe(r) && r != '/' {
			return r
		}
		return '_'
	}, base)
	if strings.Trim(name, ".-") == "" {
		return "script"
	}
	return name
}
