package wire

import (
	"strings"
	"testing"
)

func FuzzParseFactConditions(f *testing.F) {
	for _, s := range []string{"a=b, c\nd!=", "a", "!=x", "a==b", "a=b\n"} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, s string) {
		conditions, err := ParseFactConditions(s)
		if err != nil {
			return
		}

		var lines []string
		for _, c := range conditions {
			sign := "="
			if c.Negated {
				sign = "!="
			}
			lines = append(lines, c.Key+sign+c.Value)
		}

		if got := strings.Join(lines, "\n"); got != s {
			t.Errorf("%q was read as %q", s, got)
		}
	})
}
