package command

import (
	"slices"
	"strings"
)

// synonyms lists the words that gh, kubectl, docker and systemctl use for the same command or flag. Each string is
// one group of synonyms. A hint suggests the first word in the group that names an existing command or flag.
var synonyms = []string{
	"ls list get ps", "show describe view inspect", "rm delete remove", "add create new", "overview status", "login auth",
	"shell ssh", "exec run", "cp copy scp", "forward port-forward", "update upgrade", "drain cordon", "undrain uncordon",
	"sort sort-by",
}

// synonym returns the name that has the same meaning as the word, or "" if there is none.
func synonym(word string, names []string) string {
	for _, line := range synonyms {
		words := strings.Fields(line)
		if i := slices.IndexFunc(words, func(w string) bool { return slices.Contains(names, w) }); i >= 0 && slices.Contains(words, word) {
			return words[i]
		}
	}
	return ""
}

// destructiveCommands lists the names of commands that remove something, or interrupt work.
var destructiveCommands = []string{
	"back", "cancel", "clean", "delete", "deny", "drain", "forget", "free", "kill", "lock", "logout", "restart", "retire", "rm", "rollback",
	"stop", "uninstall", "unlink",
}

// isDestructiveGuess reports whether a name is destructive, and the word may mean something else. Short names are one letter
// away from harmless words, as "stop" is from "top".
func isDestructiveGuess(word, name string) bool {
	isClearTypo := len(name) >= 6 && editDistance(word, name) == 1
	return slices.Contains(destructiveCommands, name) && !isClearTypo
}

// didYouMean suggests corrections for an unknown command or flag, as in "did you mean ls?". It returns "" if no
// name is similar.
func didYouMean(word string, names []string, show func(name string) string) string {
	near := slices.DeleteFunc(Nearest(word, names), func(name string) bool { return isDestructiveGuess(word, name) })
	if same := synonym(word, names); same != "" {
		near = []string{same}
	}
	for i, n := range near {
		near[i] = show(n)
	}
	if len(near) == 0 {
		return ""
	}
	return "did you mean " + strings.Join(near, " or ") + "?"
}

// maxSuggestions is the maximum number of names in a hint.
const maxSuggestions = 3

// Nearest returns the names that are closest to a mistyped word. The edit distance can be up to a third of the
// word's length.
func Nearest(word string, names []string) []string {
	best := max(1, len(word)/3) + 1
	var near []string
	for _, n := range names {
		d := editDistance(word, n)
		if d < best {
			best, near = d, nil
		}
		if d == best && d <= max(1, len(word)/3) && len(word) > 1 {
			near = append(near, n)
		}
	}

	slices.Sort(near)
	near = slices.Compact(near)
	return near[:min(len(near), maxSuggestions)]
}

// editDistance returns how many letters must be inserted, deleted, replaced or swapped with
// their neighbor to turn a into b (optimal string alignment).
func editDistance(a, b string) int {
	if len(a) > 64 || len(b) > 64 {
		return 64
	}

	var rows [3][65]int
	two, one, now := &rows[0], &rows[1], &rows[2]
	for j := range len(b) + 1 {
		one[j] = j
	}

	for i := 1; i <= len(a); i++ {
		now[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			now[j] = min(one[j]+1, now[j-1]+1, one[j-1]+cost)
			isSwap := i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]
			if isSwap {
				now[j] = min(now[j], two[j-2]+1)
			}
		}

		two, one, now = one, now, two
	}

	return one[len(b)]
}

// visibleCommandNames returns the names of the commands that appear in the help.
func visibleCommandNames(table []*Command) (names []string) {
	for _, c := range table {
		if !c.Hidden {
			names = append(names, c.Name)
		}
	}
	return names
}

// visibleLongFlagNames returns the long names of the flags that appear in the help.
func visibleLongFlagNames(flags Flags) (names []string) {
	for _, f := range flags.visible() {
		for _, n := range f.names() {
			if len(n) > 1 {
				names = append(names, n)
			}
		}
	}
	return names
}
