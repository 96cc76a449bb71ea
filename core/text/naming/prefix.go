package naming

import "strings"

// AbbreviatesMachine reports whether a word can stand for a machine, as a prefix of its name or of its ID. A prefix of a name never
// ends inside a number, because db1 is another machine than db10. A prefix of an ID includes the underscore.
func AbbreviatesMachine(word, name, id string) bool {
	if strings.Contains(word, "_") && strings.HasPrefix(id, word) {
		return true
	}
	rest, isPrefix := strings.CutPrefix(name, word)
	if !isPrefix || word == "" {
		return false
	}
	return rest == "" || !isDigit(word[len(word)-1]) || !isDigit(rest[0])
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }
