package printable

import "strings"

// Verbatim is text that fleet did not write, such as a user's command or a line of its output. As an argument of a
// command's Printf or Notef, it is escaped like any string, but a fleet command in it never gets --plane (R58).
type Verbatim string

// ShellCommand joins words into a command line for a POSIX shell. It quotes only the words that need quotes, and replaces
// control characters.
func ShellCommand(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = Line(word)
		expands := len(word) > 1 && word[0] == '=' // zsh turns =ls into /bin/ls
		if word == "" || expands || strings.TrimFunc(word, IsShellSafe) != "" {
			quoted[i] = "'" + strings.ReplaceAll(quoted[i], "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}

// IsShellSafe reports whether a character needs no quoting in a shell.
func IsShellSafe(r rune) bool {
	letter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
	digit := r >= '0' && r <= '9'
	return letter || digit || strings.ContainsRune("%+,-./:=@_", r)
}
