package sdk

import (
	"strings"
	"testing"
)

func TestFindingTextBecomesOnePrintableLine(t *testing.T) { // R15
	full := strings.Repeat("x", maxFindingText)
	for _, c := range []struct{ name, text, want string }{
		{"one line", "md0 is degraded", "md0 is degraded"},
		{"final line break", "md0 is degraded\n", "md0 is degraded"},
		{"report", "\nmd0\tdegraded\r\nsdb1", "md0 degraded …"},
		{"two commands", "rm -r /tmp/x\n/bin/fix", "rm -r /tmp/x …"},
		{"carriage return", "rm -r /tmp/x\r/bin/fix", "rm -r /tmp/x …"},
		{"control character in a word", "rm -r /tmp/\x1bx", "rm -r /tmp/\uFFFDx"},
		{"at the limit", full, full},
		{"over the limit", full + "x", full[:1020] + " …"},
		{"cut inside a character", "x" + strings.Repeat("é", 600), "x" + strings.Repeat("é", 509) + " …"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := firstPrintableLine(c.text); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func FuzzFirstLine(f *testing.F) {
	f.Add("md0\tdegraded\r\n\xffsdb1")
	f.Fuzz(func(t *testing.T, text string) {
		if got := firstPrintableLine(text); !isPrintable(got, maxFindingText) {
			t.Errorf("got %q, want printable text within the limit", got)
		}
	})
}
