package secret

import (
	"slices"
	"strings"
)

// privateKeyMarkers occur in private keys: PEM, PEM and OpenSSH's format in base64, PuTTY and age.
var privateKeyMarkers = []string{"-----BEGIN", "LS0tLS1CRUdJT", "b3BlbnNzaC1rZXk", "PuTTY-User-Key-File", "AGE-SECRET-KEY-"}

// ContainsKeyOrToken reports whether a text contains a private key, or a secret from New. Such a text must not be printed.
func ContainsKeyOrToken(text string) bool {
	for _, mark := range privateKeyMarkers {
		if strings.Contains(text, mark) {
			return true
		}
	}
	return slices.ContainsFunc(strings.FieldsFunc(text, isTokenDelimiter), looksLikeToken)
}

func isTokenDelimiter(r rune) bool { return strings.ContainsRune(" \t\r\n\"'=:,./", r) }

// looksLikeToken reports whether a word has the form of New, with a prefix such as ft_.
func looksLikeToken(word string) bool {
	const length = len("ft_") + 43
	return len(word) == length && word[0] == 'f' && word[2] == '_'
}
