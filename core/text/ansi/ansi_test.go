package ansi

import (
	"strings"
	"testing"
)

func scanned(output string) *Tracker {
	t := new(Tracker)
	t.FeedOutput([]byte(output))
	return t
}

func TestModesAreSetAndReset(t *testing.T) {
	for name, c := range map[string]struct{ output, set, reset string }{
		"colors":                {"^[31mred^[2J^[s^[u", "", ""},
		"program has ended":     {"^[?1049h^[>1u^[<u^[?1049l", "", ""},
		"full reset":            {"^[?25l^c", "", ""},
		"queries":               {"^[?u^[?4m^[>q^[?2004$p", "", ""},
		"editor":                {"^[?1049;2004h^[?25l^=", "^[?1049h^[?25l^[?2004h^=", "^[?1049l^[?25h^[?2004l^>^[m"},
		"last mouse mode":       {"^[?1003h^[?1000h", "^[?1000h", "^[?1000l^>^[m"},
		"modifyOtherKeys":       {"^[>4;2m", "^[>4;2m", "^[>4m^>^[m"},
		"kitty without a push":  {"^[=5u^[=2;2u^[=1;3u", "^[=6u", "^[=0u^>^[m"},
		"kitty on both screens": {"^[>1u^[?1049h^[>3u^[>7u", "^[>1u^[?1049h^[>3u^[>7u", "^[<2u^[?1049l^[<1u^>^[m"},
		"margins and cursor":    {"^[1;9r^[5 q", "^[5 q", "^7^[r^8^[0 q^>^[m"},
	} {
		modes := scanned(strings.ReplaceAll(c.output, "^", "\x1b")).Modes
		got := strings.ReplaceAll(string(modes.ApplySequences())+" and "+string(modes.ResetSequences()), "\x1b", "^")
		if want := c.set + " and " + c.reset; got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

func TestTitlesAndAlerts(t *testing.T) {
	for output, want := range map[string][2]string{
		"done\a":                           {"", BellAlert},
		"\x1b]0;api\a":                     {"api", ""},
		"\x1b]2;a;b\x1b\\":                 {"a;b", ""},
		"\x1b]9;May I?\a\a":                {"", "May I?"},
		"\x1b]9;4;1;50\a":                  {"", ""},
		"\x1b]777;notify;Build;done\x1b\\": {"", "Build: done"},
		"\x1b]99;d=0;Agent\a\x1b]99;p=body:e=1;SGk=\a": {"", "Agent: Hi"},
		"\x1b]99;d=0;Agent\a":                          {"", ""},
		"\x1b]99;i=1:p=?;\a":                           {"", ""},
		"\x1b]777;precmd\a":                            {"", ""},
	} {
		if got := scanned(output); [2]string{got.Title, got.LastAlert} != want {
			t.Errorf("%q: got %q and %q, want %q", output, got.Title, got.LastAlert, want)
		}
	}
}

func TestReportsAreNotTyped(t *testing.T) {
	for input, want := range map[string]bool{
		"a": true, "\x1b": true, "\x1b[A": true, "\x1b[97;5u": true, "\x1b[200~text": true,
		"\x1b[<35;10;5M\x1b[<35;11;5M": false, "\x1b[MC!!\x1b[MC\xff!": false, "\x1b[67;10;5M": false, "\x1b]11;rg": false,
		"\x1b[<0;10;5M": true, "\x1b[M !!": true, "\x1b[<35;10;5My": true, "\x1b[Iy": true,
		"": false, "\x1b[O": false, "\x1b[3;1R": false, "\x1b[?1u": false, "\x1b]11;rgb:0/0/0\a": false, "\x1b[97;1:3u": false,
	} {
		if HasUserAction([]byte(input)) != want {
			t.Errorf("%q: want %t", input, want)
		}
	}
}

func TestWithoutKeys(t *testing.T) {
	for input, want := range map[string]string{
		"rm x\r\x1b[A\x1bOP\x1b":       "",
		"a\x03b\x1b[99;5uc":            "\x03\x1b[99;5u",
		"a\x1b[Ib\x1b[3;1Rc":           "\x1b[I\x1b[3;1R",
		"\x1b]11;rgb:0/0/0\ax":         "\x1b]11;rgb:0/0/0\a",
		"\x1bP>|xterm\x1b\\x":          "\x1bP>|xterm\x1b\\",
		"\x1b[200~rm x\r\x1b[201~":     "\x1b[200~\x1b[201~",
		"\x1b]rm x\r\x1b_rm\x1b[1\x03": "\x03",
	} {
		if got := string(StripTypedKeys([]byte(input))); got != want {
			t.Errorf("StripTypedKeys(%q) = %q, want %q", input, got, want)
		}
	}
}

// FuzzTracker checks the package's invariant.
func FuzzTracker(f *testing.F) {
	for _, s := range []string{"", "\x1b]11;?\a\x1b[6n", "\x1bP1+r\x1bP+q6b\x1b", "\x1b[?1049;1000h\x1b[?25l",
		"\x1b[?1049h\x1b[?1049l", "\x1b[?2004h\x1b[?10", "\x1b[>7u\x1b[>4;2m\x1b]0;"} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, output string) {
		HasUserAction([]byte(output))
		split := Tracker{OnQuery: func(q TerminalQuery, end int) {
			if size, _ := q.MatchReply([]byte(output)); size > len(output) {
				t.Errorf("the reply to %q has %d bytes", q, size)
			}
		}}

		for _, b := range []byte(output) {
			split.FeedOutput([]byte{b})
		}

		modes := split.Modes
		if left := scanned(output + string(modes.ResetSequences())).Modes; left != (Modes{}) {
			t.Errorf("a reset leaves %+v", left)
		}

		modes.hasScrollRegion = false
		if got := scanned(string(modes.ApplySequences())).Modes; got != modes || len(split.sequence) > maxSequenceBytes {
			t.Errorf("got %+v, want %+v", got, modes)
		}
	})
}
