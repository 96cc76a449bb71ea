package agentclient

import (
	"bytes"
	"strings"
	"testing"
)

var replays = []struct{ name, old, want string }{
	{"text and colors", "ä\x1b[1;31mred\x1b[0m\x1b(B\a\r\n", "ä\x1b[1;31mred\x1b[0m\x1b(B\a\r\n"},
	{"cursor position", "a\x1b[6nb\x1b[?6n", "ab"},
	{"device attributes", "\x1b[c\x1b[>0c\x1bZ\x05\x1b[>q", ""},
	{"modes and keyboard", "\x1b[?2026$p\x1b[?u\x1b[u\x1b[18t", "\x1b[u"},
	{"color query and title", "\x1b]11;?\x1b\\\x1b]0;why?\x1b\\x", "\x1b]0;why?\ax"},
	{"clipboard", "\x1b]52;c;?\a\x1b]52;c;eA==\a", ""},
	{"capabilities", "\x1bP+q544e\x1b\\\x1b_Gi=1,a=q\x1b\\x", "x"},
	{"focus reports that ended", "\x1b[?1049;1004hx\x1b[?1004l", "\x1b[?1049hx\x1b[?1004l"},
	{"focus reports that began before the connection was lost", "\x1b[?1004l", "\x1b[?1004l"},
	{"focus reports that go on", "\x1b[?1004hx", "x\x1b[?1004h"},
	{"a query inside a broken sequence", "\x1b[6\x1b[cn", "n"},
	{"a long string", "\x1b]0;" + strings.Repeat("x", maxSequenceBytes) + "\ay", "y"},
	{"a sequence that new output completes", "\x1b[3", "\x1b[3"},
}

func TestOldOutputAsksTheTerminalNothing(t *testing.T) {
	const live = "1m\x1b[6n"
	for _, c := range replays {
		for _, piece := range []int{1, 3, 1 << 20} {
			f := &sessionFollower{queryFilter: &replayFilter{}, replayEndOffset: int64(len(c.old))}
			var got []byte
			for rest := []byte(c.old + live); len(rest) > 0; {
				n := min(piece, len(rest))
				got = append(got, f.withoutQueries(rest[:n])...)
				f.outputOffset, rest = f.outputOffset+int64(n), rest[n:]
			}
			if string(got) != c.want+live {
				t.Errorf("%s, in pieces of %d bytes: got %q, want %q", c.name, piece, got, c.want+live)
			}
		}
	}
}

// When the filter removes a terminal query, the bytes around it must not join to form another query.
func FuzzReplay(f *testing.F) {
	for _, c := range replays {
		f.Add([]byte(c.old))
	}
	f.Fuzz(func(t *testing.T, old []byte) {
		var first, second replayFilter
		once := first.filter(old)
		if twice := second.filter(once); !bytes.Equal(once, twice) || len(first.partialSequence) > maxSequenceBytes {
			t.Errorf("%q became %q and then %q", old, once, twice)
		}
	})
}
