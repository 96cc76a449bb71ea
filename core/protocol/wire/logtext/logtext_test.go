package logtext

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestPackKeepsNewestWholeLines(t *testing.T) {
	full := strings.Repeat("1234567\n", wire.MaxLogBytes/8)
	for name, c := range map[string]struct {
		in, want  string
		truncated bool
	}{
		"empty":               {},
		"unfinished line":     {"a\nb", "a\n", false},
		"exactly the limit":   {full, full, false},
		"one line too many":   {"old\n" + full, full, true},
		"limit inside a line": {full + "new\n", full[8:] + "new\n", true},
		"one long line":       {strings.Repeat("x", wire.MaxLogBytes) + "\n", "", true},
	} {
		packed, truncated := CompressTail([]byte(c.in))
		if got, err := Decompress(packed); err != nil || string(got) != c.want || truncated != c.truncated {
			t.Errorf("%s: %d bytes, truncated %t, %v", name, len(got), truncated, err)
		}
	}
}

func TestPackedNoiseFitsLimit(t *testing.T) {
	noise := make([]byte, 2*wire.MaxLogBytes)
	rand.NewChaCha8([32]byte{}).Read(noise)
	if packed, _ := CompressTail(noise); len(packed) > wire.MaxLogBytes {
		t.Fatalf("%d bytes", len(packed))
	}
}

func FuzzUnpack(f *testing.F) {
	packed, _ := CompressTail(bytes.Repeat([]byte("\n"), wire.MaxLogBytes))
	f.Add(packed)
	f.Add(packed[:20])
	f.Add(bytes.Repeat(packed, 3))
	f.Fuzz(func(t *testing.T, in []byte) {
		if text, _ := Decompress(in); len(text) > wire.MaxLogBytes {
			t.Fatalf("%d bytes", len(text))
		}
	})
}
