package wire

import (
	"strings"
	"testing"
)

func FuzzParseReleaseConditions(f *testing.F) {
	for _, s := range []string{"till=v4\nos!=12", "till", "till!", "till=", "=v4", "till==v4", "till=v4\n"} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, s string) {
		conditions, err := ParseReleaseConditions(s)
		if err != nil || s == "" {
			return
		}
		for i, line := range strings.Split(s, "\n") {
			c := conditions[i]
			forms := map[string]bool{c.Key + "=" + c.Value: !c.Negated, c.Key + "!=" + c.Value: c.Negated, c.Key: c.Negated && c.Value == ""}
			if !forms[line] || CheckReleaseName(c.Key) != nil {
				t.Errorf("%q is parsed as %+v", line, c)
			}
		}
	})
}
