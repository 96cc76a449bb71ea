package enroll

import (
	"math"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

var start = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// For a day, an attacker tries codes as fast as allowed. The chance of a correct guess within any hour must not
// exceed the figure in the package comment.
func TestGuessedCodesPerHourMatchPackageComment(t *testing.T) { // R7
	const claimed = 7.5e-8
	for _, delay := range []time.Duration{0, time.Millisecond, 7 * time.Second, 179 * time.Second, time.Hour - time.Nanosecond} {
		var g WrongGuesses
		var tried []time.Time
		for now := start; now.Sub(start) < 24*time.Hour && len(tried) < 10000; {
			if wait := g.BlockedFor(now); wait > 0 {
				if wait > GuessWindow {
					t.Fatalf("a wait of %s", wait)
				}
				now = now.Add(wait)
				continue
			}

			g = g.Add(now)
			tried = append(tried, now)
			if len(g) > MaxWrongCodes {
				t.Fatalf("%d guesses are kept", len(g))
			}
			now = now.Add(delay)
		}

		most := 0
		for i := range tried {
			n := 0
			for _, at := range tried[i:] {
				if at.Sub(tried[i]) < time.Hour {
					n++
				}
			}
			most = max(most, n)
		}

		odds := float64(most) * MaxPending / math.Pow(2, CodeBits)
		if most > MaxWrongCodes || odds > claimed {
			t.Errorf("every %s: %d codes within an hour, odds %.2g", delay, most, odds)
		}
		t.Logf("every %s: at most %d codes within an hour, odds %.2g", delay, most, odds)
	}
}

func TestClockSetBackKeepsWrongCodes(t *testing.T) {
	var g WrongGuesses
	for range MaxWrongCodes {
		g = g.Add(start)
	}
	if g.BlockedFor(start.Add(-10*time.Minute)) <= 0 {
		t.Error("twenty wrong codes are forgotten")
	}
}

func TestNewCodeIsUniform(t *testing.T) {
	seen, counts := map[string]bool{}, map[rune]int{}
	const n = 20000
	for range n {
		c := NewCode()
		if got, ok := wire.NormalizeEnrollCode(c); !ok || got != c || seen[c] {
			t.Fatalf("NormalizeEnrollCode: got %v, want a new code in normal form", c)
		}
		seen[c] = true
		for _, r := range c {
			counts[r]++
		}
	}

	if len(counts) != 32 {
		t.Fatalf("%d characters", len(counts))
	}

	for r, k := range counts {
		// The expected count is 5000, with a standard deviation of 70.
		if want := n * wire.CodeLength / 32; k < want-600 || k > want+600 {
			t.Errorf("%c stands %d times, %d expected", r, k, want)
		}
	}
}

func TestNormalFormOfTypedCode(t *testing.T) {
	for typed, want := range map[string]string{
		"ABCD-EFGH": "ABCDEFGH", "abcd efgh": "ABCDEFGH", " ab-cd-ef-gh\n": "ABCDEFGH", "oOiIlL00": "00111100",
		"ABCD-EFG": "", "ABCD-EFGHJ": "", "ABCD-EFGU": "", "ABCD.EFGH": "", "": "", "ÀBCDEFGH": "", strings.Repeat("-", 65): "", "--------": "",
	} {
		if got, ok := wire.NormalizeEnrollCode(typed); ok != (want != "") || ok && got != want {
			t.Errorf("%q: NormalizeEnrollCode: got %q, %v; want the normal form of this case", typed, got, ok)
		}
	}
}

func TestMalformedCodeMatchesNoCode(t *testing.T) {
	a, _, ok := DigestCode("ABCD-EFGU")
	b, normal, fine := DigestCode("abcdefgh")
	c, _, _ := DigestCode("ABCD EFGH")
	if ok || !fine || normal != "ABCDEFGH" || a == b || b != c {
		t.Fatalf("digests: got %v, %v, %v; want equal for equivalent codes and different for a malformed one", a, b, c)
	}
}

func FuzzNormalCode(f *testing.F) {
	for _, s := range []string{"ABCD-EFGH", "abcdefgh", "O0 I1 L1", "\xff", strings.Repeat("A", 100)} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, s string) {
		c, ok := wire.NormalizeEnrollCode(s)
		if !ok {
			return
		}
		if len(c) != wire.CodeLength || strings.Trim(c, wire.CodeAlphabet) != "" {
			t.Fatalf("%q: NormalizeEnrollCode: got %q, want a full-length code from the alphabet", s, c)
		}

		for _, again := range []string{c, wire.FormatEnrollCode(c), strings.ToLower(wire.FormatEnrollCode(c))} {
			if d, ok := wire.NormalizeEnrollCode(again); !ok || d != c {
				t.Fatalf("%q is %q, and that is %q", s, c, d)
			}
		}
	})
}

func FuzzReport(f *testing.F) {
	f.Add("box\x1b[2J", "192.0.2.17", "systemd")
	f.Fuzz(func(t *testing.T, host, account, manager string) {
		r := SanitizeReport(wire.EnrollReport{Host: host, Account: account, ServiceManager: manager, Scope: manager})
		for _, s := range []string{r.Host, r.Account, r.ServiceManager, r.Scope} {
			if len([]rune(s)) > 255 || strings.ContainsAny(s, "\x1b\x00\n") {
				t.Errorf("reported text: got %q, want at most 255 characters and no control characters", s)
			}
		}
	})
}
