package filecopy

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
)

// FuzzFrames checks that the parsers return valid values or ErrMalformed, and that a parsed frame
// has the same length when it is written again.
func FuzzFrames(f *testing.F) {
	all := frames(nil).dir(1, 0, "").small(1, "a", "x").link(1, "l", "..").large(1, 1, "big", 300000).block(1, 0, "x").up(1).over()
	f.Add([]byte(all))
	f.Add(Checkpoint{NextItem: "a", ProblemCount: 1}.appendFrame(nil))
	f.Add(appendBlockRangeFrame(appendBlockRangeFrame(appendBlockRangeFrame(nil, Hole, 1, 1, 2), Ask, 1, 0, 0), Keep, 1, 0, 1))
	f.Add(appendProgressAck(appendBlockHashesFrame(appendVerdictFrame(appendIDFrame(nil, End, 1), 1, VerdictSend, 2), 1, 0, make([]byte, hashLen)), 1, 2))

	f.Fuzz(func(t *testing.T, in []byte) {
		r := NewFrameReader(bytes.NewReader(in))
		for {
			typ, p, err := r.Next()
			if err != nil {
				if err != io.EOF && err != io.ErrUnexpectedEOF && !errors.Is(err, ErrMalformed) {
					t.Errorf("reading frames: got %v, want an EOF or ErrMalformed", err)
				}
				return
			}

			if len(p) > MaxPayload {
				t.Fatalf("%d bytes", len(p))
			}

			var name string
			var dir uint32
			var back []byte
			switch typ {
			case Dir:
				var d dirFrame
				d, err = parseDirFrame(p)
				name, dir, back = d.name, d.parentID, d.append(nil)
			case Symlink:
				var l symlinkFrame
				if l, err = parseSymlinkFrame(p); err == nil && (l.target == "" || strings.Contains(l.target, "\x00")) {
					t.Errorf("a link leads to %q", l.target)
				}
				name, dir, back = l.name, l.parentID, l.append(nil)
			case Small:
				var s smallFileFrame
				if s, err = parseSmallFileFrame(p); err == nil && len(s.content) > MaxSmall {
					t.Errorf("%d bytes", len(s.content))
				}
				name, dir, back = s.name, s.parentID, s.append(nil)
			case Large, Revise:
				var l largeFileFrame
				if l, err = parseLargeFileFrame(p); err == nil && (l.size < 0 || blockCount(l.size) < 0) {
					t.Errorf("%d bytes", l.size)
				}
				name, dir, back = l.name, l.parentID, l.appendAs(nil, typ)
			case Flushed:
				var c Checkpoint
				c, err = parseCheckpoint(p)
				name, dir, back = c.NextItem, 1, c.appendFrame(nil)
			case Ask, Keep, Hole:
				_, first, count, err := parseBlockRange(typ, p)
				if err == nil && (first < 0 || count < 0) {
					t.Errorf("parsed range: got first %d, count %d; want no negative values", first, count)
				}
				continue
			default:
				parseID(p)
				continue
			}
			if err != nil {
				if !errors.Is(err, ErrMalformed) {
					t.Errorf("got %v, want ErrMalformed", err)
				}
				continue
			}

			if dir != 0 && (name == "" || name == "." || name == ".." || strings.ContainsAny(name, "/\x00")) || dir == 0 && name != "" {
				t.Errorf("%q is accepted as a name", name)
			}
			if again, q, err := NewFrameReader(bytes.NewReader(back)).Next(); err != nil || again != typ || len(q) != len(p) {
				t.Errorf("%q becomes %q, %v", p, q, err)
			}
		}
	})
}

func FuzzDecodeCheckpoint(f *testing.F) {
	f.Add(Checkpoint{NextItem: "a\r\n", Totals: Result{Files: 2}, ProblemCount: 1}.EncodeHex())
	f.Add("not hexadecimal")

	f.Fuzz(func(t *testing.T, in string) {
		c, err := DecodeHexCheckpoint(in)
		if err != nil && !errors.Is(err, ErrMalformed) {
			t.Errorf("got %v, want ErrMalformed", err)
		}
		if err == nil && !strings.EqualFold(c.EncodeHex(), in) {
			t.Errorf("%q decodes to %+v", in, c)
		}
	})
}
