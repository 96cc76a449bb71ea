package invitation

import (
	"slices"
	"strings"
)

// The lengths of values.
const (
	secretLength      = len("fi_") + 43
	pinLength         = len("sha256:") + 64
	fingerprintLength = len("SHA256:") + 43
	ageKeyLength      = 74
	teamIDLength      = 26
	anyLength         = -1
)

// valueLength has the length of the value that follows each word.
var valueLength = map[string]int{
	wordTeamPin:     pinLength,
	wordCAPin:       pinLength,
	wordDepotPin:    pinLength,
	wordDepotSecret: secretLength,
	wordKey:         ageKeyLength,
	wordReusableKey: ageKeyLength,
	wordTeam:        teamIDLength,
	wordSSHKey:      fingerprintLength,
	wordReplaces:    fingerprintLength,
	wordRestored:    len("yes"),
	wordPlane:       anyLength, // a known word must follow each URL
	wordDepot:       anyLength,
}

// unwrapMailText returns the words and values of an invitation, and undoes what mail does to long lines. It breaks them at any
// column, ends the parts with "=" (RFC 2045, 6.7), or quotes them with ">".
func unwrapMailText(text string) (words []string) {
	parts := strings.Fields(strings.NewReplacer("=\n", "", ">", "").Replace(text))
	for length := secretLength; len(parts) > 0; {
		n := countValueFragments(parts, length)
		word := strings.Join(parts[:n], "")
		words = append(words, word)
		parts = parts[n:]
		length = valueLength[word]
	}
	return words
}

func isKeyword(part string) bool { return valueLength[part] != 0 }

// countValueFragments returns how many parts form a value of this length. If none fit, the first part stands alone.
func countValueFragments(parts []string, length int) int {
	if next := slices.IndexFunc(parts, isKeyword); next >= 0 {
		parts = parts[:next]
	}
	if length == anyLength {
		return max(1, len(parts))
	}

	for n, part := range parts {
		length -= len(part)
		if length == 0 {
			return n + 1
		}
	}

	return 1
}
