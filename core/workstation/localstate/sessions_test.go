package localstate

import (
	"strings"
	"testing"
)

func FuzzParseSessions(f *testing.F) {
	f.Add("fs_a 2026-01-02T03:04:05Z\nfs_b\n\x00\n")
	f.Fuzz(func(t *testing.T, text string) {
		for _, s := range parseSessions(text, "") {
			if s.token.Empty() || strings.ContainsAny(s.token.Reveal()+s.expires, "\n") {
				t.Errorf("parsed session: got %q, s.expires %q; want a token and no newlines", s.token.Reveal(), s.expires)
			}
		}
	})
}
