package printable

import (
	"strings"
	"testing"
	"unicode/utf8"
)

// hostile has every kind of character that can control a terminal or hide text.
const hostile = "a\x1b[31mb\u009bc\u202ed\x00\r\te\nf\xffg\x7fh\u200bi\u2028j\U000e0041k€"

func TestControlCharactersBecomeEscapes(t *testing.T) {
	if got, want := Line(hostile), `a\x1b[31mb\u009bc\u202ed\x00\r\te\nf\xffg\u007fh\u200bi\u2028j\udb40\udc41k€`; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	if got, want := Text("a\x1b\tb\nc\r\nd\re"), "a\\x1b\tb\nc\r\nd\\re"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// The output does not depend on how the text is split into writes. Escaping text that is already
// escaped changes nothing.
func FuzzLines(f *testing.F) {
	f.Add(hostile, 1)
	f.Add("one\r\ntwo\rthree\r", 3)
	f.Add("\xf0\x9f\x98\x80\xe2\x82", 2)

	f.Fuzz(func(t *testing.T, s string, step int) {
		if step < 1 {
			return
		}

		pass := func(s string, step int) string {
			var b strings.Builder
			w := NewWriter(&b)
			for len(s) > 0 {
				n := min(step, len(s))
				if k, err := w.Write([]byte(s[:n])); k != n || err != nil {
					t.Fatalf("Write: got %v, error %v; want everything written", k, err)
				}
				s = s[n:]
			}
			w.Write([]byte("\n")) // makes the writer print the bytes that it has held back
			return b.String()
		}

		got := pass(s, step)
		if whole := pass(s, len(s)+1); got != whole {
			t.Errorf("%q with writes of %d bytes, %q with one", got, step, whole)
		}

		plain := strings.NewReplacer("\r\n", "", "\n", "", "\t", "").Replace(got)
		if !utf8.ValidString(got) || strings.ContainsFunc(plain, isControlOrInvisible) {
			t.Errorf("%q became %q", s, got)
		}

		if again := pass(strings.TrimSuffix(got, "\n"), step); again != got {
			t.Errorf("%q became %q in the second pass", got, again)
		}
		if strings.ContainsFunc(Line(s), isControlOrInvisible) || Line(Line(s)) != Line(s) {
			t.Errorf("Line: got %q, want stable text without hidden characters", Line(s))
		}
	})
}

func BenchmarkLine(b *testing.B) {
	for b.Loop() {
		Line("web-with-a-name-that-goes-on-and-on")
	}
}
