package audit

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// copyOf returns n entries of a chain in the format of a copy.
func copyOf(n int) (lines []string, heads []wire.AuditHead) {
	head := Genesis
	for range n {
		e := NextEntry(head, Event{At: time.Unix(1, 0), Actor: "person:dana", Action: "machine.admit", Subject: "machine:x"})
		head = HeadAt(e)
		b, _ := json.Marshal(e)
		lines, heads = append(lines, string(b)), append(heads, head)
	}
	return lines, heads
}

func TestReadCopyVerifiesTheChain(t *testing.T) {
	lines, heads := copyOf(6)
	before := func(seq uint64) func(wire.AuditEntry) bool {
		return func(e wire.AuditEntry) bool { return e.Seq < seq }
	}
	c, err := VerifyCopy(strings.NewReader(strings.Join(lines, "\n")), before(5))
	if err != nil || c.FirstSeq != 1 || c.Last != heads[3] {
		t.Errorf("VerifyCopy: got %+v, error %v; want entries from 1 up to the expected head", c, err)
	}

	c, err = VerifyCopy(strings.NewReader(strings.Join(lines[2:], "\n")), before(99))
	if err != nil || c.FirstSeq != 3 || c.Last != heads[5] {
		t.Errorf("VerifyCopy: got %+v, error %v; want entries from 3 up to the expected head", c, err)
	}

	for name, bad := range map[string]string{
		"a missing entry": lines[0] + "\n" + lines[2],
		"a changed entry": strings.Replace(lines[0], "dana", "mo", 1),
		"another file":    "a,b,c",
		"a long line":     strings.Repeat(" ", maxLineBytes+1),
	} {
		if _, err := VerifyCopy(strings.NewReader(bad), before(99)); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}

func FuzzReadCopy(f *testing.F) {
	lines, _ := copyOf(3)
	f.Add(strings.Join(lines, "\n"))
	f.Add(lines[1] + "\r\n\n" + lines[2])
	f.Add("{}\n")
	f.Fuzz(func(t *testing.T, s string) {
		c, err := VerifyCopy(strings.NewReader(s), func(wire.AuditEntry) bool { return true })
		if err == nil && c.Last.Seq < c.FirstSeq {
			t.Errorf("VerifyCopy: got %+v, want an error or a range in order", c)
		}
	})
}
