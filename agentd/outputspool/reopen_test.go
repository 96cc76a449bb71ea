package outputspool

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestReopenContinuesAfterPowerCut(t *testing.T) {
	const records, size = 5, MaxRecord // two of them fill a segment
	for name, c := range map[string]struct {
		segment, keep int64 // the power cut leaves `keep` bytes of this segment
		oldest, end   int64
	}{
		"nothing lost":       {4 * size, headerLen + size, 0, 5 * size},
		"last segment empty": {4 * size, 0, 0, 4 * size},
		"partial record":     {4 * size, 100, 0, 4 * size},
		"gap":                {2 * size, 100, 4 * size, 5 * size},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "spool")
			write := func(n int, data []byte) {
				s, err := Reopen(dir, MinLimit, true)
				if err != nil {
					t.Fatal(err)
				}
				defer s.Close()
				for range n {
					if _, _, err := s.Append(Stdout, append(make([]byte, Headroom), data...)); err != nil {
						t.Fatal(err)
					}
				}
			}

			write(records, bytes.Repeat([]byte("a"), size))
			if err := os.Truncate(segmentPath(dir, c.segment), c.keep); err != nil {
				t.Fatal(err)
			}

			write(1, []byte("after the boot"))
			stored, err := Open(dir)
			if err != nil {
				t.Fatal(err)
			}

			cursor := stored.Cursor(c.oldest)
			defer cursor.Close()

			var got []byte
			for more := true; more; {
				var chunk Chunk
				if chunk, more, err = cursor.Next(size); err != nil {
					t.Fatal(err)
				}
				got = append(got, chunk.Data...)
			}

			want := append(bytes.Repeat([]byte("a"), int(c.end-c.oldest)), "after the boot"...)
			if stored.State().OldestOffset != c.oldest || !bytes.Equal(got, want) {
				t.Errorf("read %d bytes of %+v, want %d from %d on", len(got), stored.State(), len(want), c.oldest)
			}
		})
	}
}
