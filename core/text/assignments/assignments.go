// Package assignments masks the values of environment variables in a command line, so that it can be recorded. Programs such as
// Ansible pass passwords that way.
//
// It masks only a literal value that is assigned before a command word, or by env, sudo or export. It keeps arguments such as
// of=/dev/sda, and any value with a substitution, because an auditor must see what ran. It understands enough of the POSIX
// shell's grammar for that, and never runs anything.
package assignments

import (
	"path"
	"slices"
	"strings"
)

// Placeholder is the text that replaces a value.
const Placeholder = "***"

// maxDepth limits how many nested shells and substitutions are examined.
const maxDepth = 16

// loginShellScript is reach.LoginShellScript, which runs its first argument as a script.
const loginShellScript = `exec "$SHELL" -c "$1"`

var (
	shells = []string{"sh", "ash", "bash", "dash", "ksh", "zsh", "su", "runuser"}

	// keywords can stand where a command begins.
	keywords = []string{"!", "{", "if", "then", "elif", "else", "while", "until", "do", "time"}

	// wrappers has the programs whose arguments are assignments or another command, with their options that take a value.
	wrappers = map[string][]string{
		"env":    {"-C", "-u", "--chdir", "--unset"},
		"sudo":   {"-C", "-D", "-R", "-T", "-U", "-g", "-h", "-p", "-r", "-t", "-u", "--chdir", "--group", "--prompt", "--user"},
		"export": nil,
		"exec":   {"-a"},
		"nohup":  nil,
	}
)

// Mask returns a copy of argv with Placeholder in place of the values. It leaves all quotes as they are.
func Mask(argv []string) []string {
	if !slices.ContainsFunc(argv, func(arg string) bool { return strings.Contains(arg, "=") }) {
		return slices.Clone(argv)
	}

	words := make([]word, len(argv))
	size := 0
	for i, arg := range argv {
		words[i] = newWord(arg, size)
		size += len(arg)
	}

	m := &masker{marks: make([]mark, size)}
	m.maskCommand(words, 0)
	if words[0].isAssignment() { // no shell reads it, so the user has mistyped a command
		m.maskValue(words[0])
	}

	masked := make([]string, len(argv))
	marks := m.marks
	for i, arg := range argv {
		masked[i] = applyMarks(arg, marks)
		marks = marks[len(arg):]
	}
	return masked
}

// mark says what becomes of one byte of the arguments.
type mark byte

const (
	kept mark = iota
	replaced
	dropped
)

func applyMarks(arg string, marks []mark) string {
	var b strings.Builder
	for i := range len(arg) {
		switch marks[i] {
		case kept:
			b.WriteByte(arg[i])
		case replaced:
			b.WriteString(Placeholder)
		}
	}
	return b.String()
}

// masker finds the values in one command line.
type masker struct {
	marks []mark // by offset in the concatenated arguments
}

// maskCommand examines the words of one simple command, without its redirections.
func (m *masker) maskCommand(words []word, depth int) {
	for len(words) > 0 && slices.Contains(keywords, words[0].String()) {
		words = words[1:]
	}

	program := slices.IndexFunc(words, func(w word) bool { return !w.isAssignment() })
	if program < 0 { // these are the script's own variables
		return
	}
	for _, w := range words[:program] {
		m.maskValue(w)
	}

	words = words[program:]
	for len(words) > 0 {
		options, isWrapper := wrappers[path.Base(words[0].String())]
		if !isWrapper {
			break
		}
		words = m.maskWrapperArgs(words[1:], options)
	}

	if depth < maxDepth {
		s := scanner{masker: m, rest: nestedScript(words), depth: depth + 1}
		s.scanCommands(endOfText)
	}
}

// maskWrapperArgs masks the assignments among a wrapper's arguments, and returns the command that it runs.
func (m *masker) maskWrapperArgs(args []word, optionsWithValue []string) []word {
	for i := 0; i < len(args); i++ {
		switch text := args[i].String(); {
		case args[i].isAssignment():
			m.maskValue(args[i])
		case !strings.HasPrefix(text, "-"):
			return args[i:]
		case slices.Contains(optionsWithValue, lastOption(text)):
			i++
		}
	}
	return nil
}

// lastOption returns -u for -Hu.
func lastOption(options string) string {
	if strings.HasPrefix(options, "--") {
		return options
	}
	return "-" + options[len(options)-1:]
}

// nestedScript returns the script that a command passes to a shell with -c, or nil. Any program can precede the shell, as in
// timeout 5 sh -c SCRIPT.
func nestedScript(words []word) word {
	shell := slices.IndexFunc(words, func(w word) bool { return slices.Contains(shells, path.Base(w.String())) })
	if shell < 0 {
		return nil
	}

	option := slices.IndexFunc(words[shell:], isScriptOption)
	if option < 0 {
		return nil
	}

	args := words[shell+option+1:] // the script, $0, $1 and so on
	switch {
	case len(args) == 0:
		return nil
	case len(args) > 2 && args[0].String() == loginShellScript:
		return args[2]
	}
	return args[0]
}

// isScriptOption reports whether a word is -c, or includes it as -lc does.
func isScriptOption(w word) bool {
	letters, isOption := strings.CutPrefix(w.String(), "-")
	isShort := isOption && !strings.HasPrefix(letters, "-")
	return isShort && strings.Contains(letters, "c")
}

func (m *masker) maskValue(assignment word) {
	value := assignment[assignment.nameLen()+1:]
	if len(value) == 0 || slices.ContainsFunc(value, func(c char) bool { return c.isExpansion }) {
		return
	}

	for _, c := range value {
		for i := c.from; i < c.to; i++ {
			m.marks[i] = dropped
		}
	}
	m.marks[value[0].from] = replaced
}
