// Package sessionid creates and checks the IDs of sessions. It imports almost nothing, because the
// program fleet uses it and must start quickly.
package sessionid

import "math/rand/v2"

const (
	prefix  = "s_"
	letters = "abcdefghijklmnopqrstuvwxyz234567"
	length  = len(prefix) + 10
)

// New returns a new session ID with 50 random bits. An ID grants no access.
func New() string {
	id := []byte(prefix)
	for n := rand.Uint64(); len(id) < length; n >>= 5 {
		id = append(id, letters[n&31])
	}
	return string(id)
}

// IsValid reports whether s has the form of a session ID.
func IsValid(s string) bool {
	if len(s) != length || s[:len(prefix)] != prefix {
		return false
	}
	for _, c := range s[len(prefix):] {
		if !((c >= 'a' && c <= 'z') || (c >= '2' && c <= '7')) {
			return false
		}
	}
	return true
}

// IsPrefix reports whether s is a session ID, or the start of one with at least one random letter.
func IsPrefix(s string) bool {
	return len(s) > len(prefix) && len(s) <= length && IsValid(s+letters[:length-len(s)])
}
