package command

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// commandMention is one of the program's commands in a text.
type commandMention struct {
	programNameEnd int // the offset just after the program's name
	// followingWords follow the name up to "--", a separator or the next mention. They may include the rest of a sentence.
	followingWords []string
}

func (m commandMention) hasFlag(name string) bool {
	return slices.ContainsFunc(m.followingWords, func(word string) bool {
		return word == dashed(name) || strings.HasPrefix(word, dashed(name)+"=")
	})
}

// textTokenPattern matches a line break, the gap between two columns, or a word. A word includes its quoted parts, as written
// by Quote or %q. A quote that follows a letter is an apostrophe.
var textTokenPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\n|  +|(?:\\.|\B'[^'\n]*'|\B"(?:[^"\\\n]|\\.)*"|\S)+`)
})

const punctuation = ",.:;)"

var conjunctions = []string{"and", "or", "then", "with"}

// findMentions finds the program's commands in a hint. It skips quoted words, usage lines, the words after "--", and a
// command's arguments, because a machine can have the program's name.
func (a *App) findMentions(text string) (found []commandMention) {
	var (
		inMention bool // a mention began after the last separator
		inCommand bool // its clause has not ended yet
		skipping  bool // until the next separator
	)

	spans := textTokenPattern().FindAllStringIndex(text, -1)
	token := func(i int) string { return text[spans[i][0]:spans[i][1]] }
	for i := range spans {
		word := token(i)
		isName := word == "("+a.Name || (word == a.Name && !inCommand)
		switch {
		case skipping:
		case word == "usage:", word == "--" && inMention:
			skipping = true
		case isName && i+1 < len(spans) && a.canFollowProgramName(strings.TrimRight(token(i+1), punctuation)):
			found = append(found, commandMention{programNameEnd: spans[i][1]})
			inMention, inCommand = true, true
		case inMention:
			last := &found[len(found)-1]
			last.followingWords = append(last.followingWords, strings.TrimRight(word, punctuation))
			inCommand = inCommand && !endsClause(word)
		}

		if isCommandSeparator(word) {
			inMention, inCommand, skipping = false, false, false
		}
	}

	return found
}

// canFollowProgramName reports whether a word can follow the program's name on a command line.
func (a *App) canFollowProgramName(word string) bool {
	if strings.HasPrefix(word, "-") {
		name, _, _ := strings.Cut(strings.TrimLeft(word, "-"), "=")
		return a.GlobalFlags.lookup(name) != nil
	}
	return word == "help" || findCommand(a.Commands, word) != nil || a.Aliases[word] != nil
}

// endsClause reports whether a sentence continues after this word, so that the next word is no argument.
func endsClause(word string) bool {
	isDirectory := word == "." || word == ".."
	hasPunctuation := strings.TrimRight(word, punctuation) != word && !isDirectory
	return hasPunctuation || strings.HasPrefix(word, " ") || slices.Contains(conjunctions, word)
}

// isCommandSeparator reports whether a word ends any command. Quote never produces one.
func isCommandSeparator(word string) bool {
	return word == "\n" || word == "&&" || word == "||" || word == "|" || strings.HasSuffix(word, ";")
}
