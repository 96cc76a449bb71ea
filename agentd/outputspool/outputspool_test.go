package outputspool

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

func create(t *testing.T, limit int64, drop bool) *Spool {
	t.Helper()
	s, err := Create(filepath.Join(t.TempDir(), "spool"), limit, drop)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// next returns a channel that is closed at the next change.
func (s *Spool) next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changeChan()
}

// write records data of any length.
func write(s *Spool, stream byte, data []byte) error {
	for len(data) > 0 {
		n := min(len(data), MaxRecord)
		if _, _, err := s.Append(stream, append(make([]byte, Headroom), data[:n]...)); err != nil {
			return err
		}
		data = data[n:]
	}
	return nil
}

// readAll returns all output from the cursor on, with zeros in place of lost bytes.
func readAll(t interface{ Fatalf(string, ...any) }, c *Cursor, limit int) (out []byte, lost int64) {
	for {
		ch, ok, err := c.Next(limit)
		if err != nil {
			t.Fatalf("next: %v", err)
		}
		if !ok {
			return out, lost
		}

		if ch.Data == nil {
			lost += ch.LostEndOffset - ch.Offset
			out = append(out, make([]byte, ch.LostEndOffset-ch.Offset)...)
			continue
		}
		out = append(out, ch.Data...)
	}
}

func TestCursorReadsSameBytesFromAnyOffset(t *testing.T) { // R34
	rapid.Check(t, func(r *rapid.T) {
		dir, err := os.MkdirTemp("", "spool")
		if err != nil {
			r.Fatal(err)
		}
		defer os.RemoveAll(dir)

		s, err := Create(filepath.Join(dir, "s"), 8<<20, false)
		if err != nil {
			r.Fatal(err)
		}

		s.maxSegmentBytes = 4 << 10
		var want []byte
		rnd := rand.New(rand.NewPCG(rapid.Uint64().Draw(r, "seed"), 1))
		for range rapid.IntRange(1, 40).Draw(r, "writes") {
			b := make([]byte, rapid.SampledFrom([]int{1, 7, 100, 3000, 70000}).Draw(r, "n"))
			for i := range b {
				b[i] = byte(rnd.Uint32())
			}
			want = append(want, b...)
			if err := write(s, byte(1+rnd.IntN(2)), b); err != nil {
				r.Fatal(err)
			}
		}

		from := rapid.IntRange(0, len(want)).Draw(r, "from")
		limit := rapid.SampledFrom([]int{1 << 10, MaxRecord}).Draw(r, "limit")
		got, lost := readAll(r, s.Cursor(int64(from)), limit)
		if lost != 0 || !bytes.Equal(got, want[from:]) {
			r.Fatalf("live: %d bytes from %d, %d lost", len(got), from, lost)
		}

		s.Close()
		st, err := Open(filepath.Join(dir, "s"))
		if err != nil {
			r.Fatal(err)
		}

		if got, lost = readAll(r, st.Cursor(int64(from)), limit); lost != 0 || !bytes.Equal(got, want[from:]) {
			r.Fatalf("stored: %d bytes from %d, %d lost", len(got), from, lost)
		}
	})
}

func TestDropKeepsNewestOutputAndCountsLoss(t *testing.T) {
	s := create(t, MinLimit, true)
	var want []byte
	for i := range 4 * MinLimit / 1000 {
		b := bytes.Repeat([]byte{byte(i)}, 1000)
		want = append(want, b...)
		if err := write(s, Stdout, b); err != nil {
			t.Fatal(err)
		}
	}

	st := s.State()
	if st.EndOffset != int64(len(want)) || st.OldestOffset == 0 || st.LostBytes != st.OldestOffset {
		t.Fatalf("State: got %+v, want the full length with the oldest output counted as lost", st)
	}

	if n := s.diskBytes(); n > MinLimit {
		t.Fatalf("%d bytes on disk", n)
	}

	got, lost := readAll(t, s.Cursor(0), MaxRecord)
	if lost != st.OldestOffset || !bytes.Equal(got[lost:], want[lost:]) {
		t.Fatalf("%d lost, %d read", lost, len(got))
	}
}

func TestWithoutDropRecordWaitsForAck(t *testing.T) { // R34
	s := create(t, MinLimit, false)
	const total = 3 * MinLimit
	done := make(chan error, 1)

	go func() {
		for i := range total / 1024 {
			if err := write(s, Stdout, bytes.Repeat([]byte{byte(i)}, 1024)); err != nil {
				done <- err
				return
			}
		}
		done <- nil
	}()

	c := s.Cursor(0)
	var got []byte
	deadline := time.After(time.Minute)
	for len(got) < total {
		changed := s.next()
		ch, ok, err := c.Next(MaxRecord)
		if err != nil || ok && ch.Data == nil {
			t.Fatalf("Next: got %v, error %v; want no error and no gap", ch, err)
		}

		if !ok {
			select {
			case <-changed:
			case <-deadline:
				t.Fatalf("stuck at %d", len(got))
			}
			continue
		}

		got = append(got, ch.Data...)
		s.Ack(c.Offset())
	}

	if err := <-done; err != nil {
		t.Fatal(err)
	}

	for i := range got {
		if got[i] != byte(i/1024) {
			t.Fatalf("byte %d is %d", i, got[i])
		}
	}

	if st := s.State(); st.LostBytes != 0 {
		t.Fatalf("lost %d", st.LostBytes)
	}
}

func TestReadersRunConcurrentlyWithWriter(t *testing.T) { // R34
	s := create(t, 4*MinLimit, true)
	const total = 8 << 20
	var wg sync.WaitGroup
	for range 3 {
		wg.Go(func() {
			c := s.Cursor(0)
			defer c.Close()

			for at := int64(0); at < total; {
				ch, ok, err := c.Next(MaxRecord)
				if err != nil {
					t.Errorf("at %d: %v", at, err)
					return
				}

				if !ok {
					runtime.Gosched()
					continue
				}

				for i, b := range ch.Data {
					if want := byte((ch.Offset + int64(i)) / 512); b != want {
						t.Errorf("byte %d is %d, want %d", ch.Offset+int64(i), b, want)
						return
					}
				}
				at = c.Offset()
			}
		})
	}

	for off := 0; off < total; off += 512 {
		if err := write(s, Stdout, bytes.Repeat([]byte{byte(off / 512)}, 512)); err != nil {
			t.Fatal(err)
		}
	}
	wg.Wait()
}

// A client gets all records of one Append call in one write. The spool must therefore not store a record of another
// stream between them.
func TestRecordKeepsRecordsTogether(t *testing.T) { // R34
	s := create(t, 0, true)
	const together = 3
	var wg sync.WaitGroup
	for _, stream := range []byte{Stdout, Stderr} {
		wg.Go(func() {
			var recs [together][]byte
			for i := range recs {
				recs[i] = make([]byte, Headroom+1)
			}
			for range 2000 {
				if n, _, err := s.Append(stream, recs[:]...); n != together || err != nil {
					t.Errorf("Append: got %v, error %v; want all records written together", n, err)
				}
			}
		})
	}

	wg.Wait()
	c := s.Cursor(0)
	defer c.Close()

	stream := byte(0)
	for at := range 2 * 2000 * together {
		ch, ok, err := c.Next(MaxRecord)
		if err != nil || !ok {
			t.Fatalf("Next: got %v, %v, error %v; want ok = true and no error", at, ok, err)
		}
		if at%together == 0 {
			stream = ch.Stream
		}
		if ch.Stream != stream {
			t.Fatalf("record %d is from another stream", at)
		}
	}
}

// When the limit is reached, only an acknowledgement makes room, and a client can acknowledge only output
// that it has received. Append must therefore return so that the client gets the stored records.
func TestRecordReturnsWhatItHasStored(t *testing.T) { // R34
	s := create(t, MinLimit, false)
	const all = 2 * MinLimit / MaxRecord
	var recs [all][]byte
	for i := range recs {
		recs[i] = append(make([]byte, Headroom), bytes.Repeat([]byte{byte(i)}, MaxRecord)...)
	}

	n, end, err := s.Append(Stdout, recs[:]...)
	if err != nil || n == 0 || n == all || end.Offset != int64(n)*MaxRecord || end.Offset != s.State().EndOffset {
		t.Fatalf("%d records, %+v, %v", n, end, err)
	}

	s.Ack(end.Offset)
	if n, end, err = s.Append(Stdout, recs[n:]...); err != nil || n == 0 {
		t.Fatalf("%d records, %+v, %v", n, end, err)
	}

	got, lost := readAll(t, s.Cursor(end.Offset-MaxRecord), MaxRecord)
	if want := byte(end.Offset/MaxRecord - 1); lost != 0 || len(got) != MaxRecord || got[0] != want {
		t.Errorf("%d bytes, %d of them lost", len(got), lost)
	}
}

// SkipTo must close the old segment, so that its disk space is free after it is deleted. If a
// client gets all output from memory, Next is never called and cannot close the segment.
func TestSkipToClosesOldSegment(t *testing.T) {
	s := create(t, MinLimit, false)
	s.maxSegmentBytes = 1
	rec := func(data string) Position {
		_, at, err := s.Append(Stdout, append(make([]byte, Headroom), data...))
		if err != nil {
			t.Fatal(err)
		}
		return at
	}

	rec("one")
	c := s.Cursor(0)
	defer c.Close()

	if got, ok, err := c.Next(MaxRecord); err != nil || !ok || string(got.Data) != "one" {
		t.Fatalf(`Next: got %+v, %v, error %v; want "one"`, got, ok, err)
	}
	if c.SkipTo(rec("two")); c.file != nil {
		t.Error("the first segment is still open")
	}

	rec("three")
	if got, ok, err := c.Next(MaxRecord); err != nil || !ok || string(got.Data) != "three" {
		t.Fatalf(`Next: got %+v, %v, error %v; want "three"`, got, ok, err)
	}
}

func TestCloseEndsWaitingRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := create(t, MinLimit, false)
		done := make(chan error, 1)
		go func() { done <- write(s, Stdout, make([]byte, 2*MinLimit)) }()
		synctest.Wait()
		if !s.IsAppendBlocked() {
			t.Fatal("the record does not wait")
		}
		s.Close()
		if err := <-done; err != ErrClosed {
			t.Fatalf("err = %v", err)
		}
	})
}

func TestDropEndsWaitingRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := create(t, MinLimit, false)
		done := make(chan error, 1)
		go func() { done <- write(s, Stdout, make([]byte, 3*MinLimit)) }()
		synctest.Wait()
		if !s.IsAppendBlocked() {
			t.Fatal("the record does not wait")
		}

		s.AllowDropping()
		if err := <-done; err != nil {
			t.Fatal(err)
		}

		if st := s.State(); st.EndOffset != 3*MinLimit || st.LostBytes == 0 || st.OldestOffset == 0 {
			t.Errorf("State: got %+v, want all output accepted and some of it dropped", st)
		}
	})
}

func TestRecordDoesNotWaitAfterDirectoryIsRemoved(t *testing.T) { // as after an uninstall, which leaves commands running
	s := create(t, MinLimit, false)
	if err := write(s, Stdout, make([]byte, MaxRecord)); err != nil {
		t.Fatal(err)
	}

	if err := os.RemoveAll(s.dir); err != nil {
		t.Fatal(err)
	}
	if err := write(s, Stdout, make([]byte, 3*MinLimit)); err != nil {
		t.Fatal(err)
	}

	const all = MaxRecord + 3*MinLimit
	if st := s.State(); st.EndOffset != all || st.LostBytes == 0 {
		t.Errorf("State: got %+v, want st.EndOffset = %v and st.LostBytes other than 0", st, all)
	}

	if out, lost := readAll(t, s.Cursor(0), MaxRecord); len(out) != all || lost != all {
		t.Errorf("%d bytes, %d of them lost", len(out), lost)
	}
}

// If a disk keeps failing, only the first failed write waits for brokenDiskTimeout. Later writes do not wait.
func TestFailingDiskDelaysOutputOnce(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s, err := Create(filepath.Join(dir, "spool"), MinLimit, true)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()

		s.dir += "\x00" // an invalid name, so that every open fails
		begun := time.Now()
		if err := write(s, Stdout, make([]byte, 100*MaxRecord)); err != nil {
			t.Fatal(err)
		}

		if took := time.Since(begun); took < brokenDiskTimeout || took > 2*brokenDiskTimeout {
			t.Errorf("it took %v", took)
		}
	})
}

func TestOpenIgnoresPartialRecord(t *testing.T) { // R34: the session host was killed during a write
	s := create(t, MinLimit, false)
	if err := write(s, Stderr, []byte("whole")); err != nil {
		t.Fatal(err)
	}

	f, err := os.OpenFile(s.path(0), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		t.Fatal(err)
	}

	f.Write([]byte{Stdout, 0, 0, 0, 9, 'h', 'a', 'l', 'f'})
	f.Close()
	st, err := Open(s.dir)
	if err != nil {
		t.Fatal(err)
	}

	if got, _ := readAll(t, st.Cursor(0), MaxRecord); string(got) != "whole" {
		t.Fatalf("got %q", got)
	}
}

func TestSpoolOpensAfterCrashAtAnyByte(t *testing.T) { // R34
	s := create(t, MinLimit, false)
	recs := [][]byte{[]byte("\x00\x00\x00\x00\x00one"), []byte("\x00\x00\x00\x00\x00second"), []byte("\x00\x00\x00\x00\x00third one")}
	if n, _, err := s.Append(Stdout, recs...); n != len(recs) || err != nil {
		t.Fatalf("Append: got %v, error %v; want all records written", n, err)
	}

	size := s.segs[0].fileSize
	s.Close()
	whole := []string{"", "one", "onesecond", "onesecondthird one"}
	for size >= 0 {
		if err := os.Truncate(s.path(0), size); err != nil {
			t.Fatal(err)
		}

		st, err := Open(s.dir)
		if err != nil {
			t.Fatal(err)
		}

		got, lost := readAll(t, st.Cursor(0), MaxRecord)
		if n := len(whole) - 1; lost != 0 || string(got) != whole[n] {
			if whole = whole[:n]; n == 0 || string(got) != whole[n-1] {
				t.Fatalf("a file of %d bytes contains %q", size, got)
			}
		}
		size--
	}

	if len(whole) != 1 {
		t.Errorf("the empty file still contains %q", whole)
	}
}

func FuzzOpen(f *testing.F) {
	f.Add([]byte{1, 0, 0, 0, 1, 'x'})
	f.Add([]byte{1, 0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, in []byte) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "0000000000000000.out"), in, 0o600); err != nil {
			t.Fatal(err)
		}

		st, err := Open(dir)
		if err != nil {
			t.Fatal(err)
		}

		got, lost := readAll(t, st.Cursor(0), MaxRecord)
		if int64(len(got)) != st.State().EndOffset || lost != 0 || len(got) > len(in) {
			t.Fatalf("%d bytes of %d, end %d", len(got), len(in), st.State().EndOffset)
		}
	})
}

// The client acknowledges output only in steps of 32 KiB. The smallest spool must hold one such step, even if each
// byte is a record of its own.
func TestMinLimitFitsOneAcknowledgementStep(t *testing.T) {
	s := create(t, 0, false)
	const together, total = 32 << 10, 4 * (32 << 10)
	done := make(chan error, 1)

	go func() {
		for range total {
			if err := write(s, Stdout, []byte{'x'}); err != nil {
				done <- err
				return
			}
		}
		done <- nil
	}()

	for at := int64(0); at < total; {
		changed := s.next()
		st := s.State()
		if st.EndOffset-at >= together {
			at += together
			s.Ack(at)
			continue
		}

		select {
		case <-changed:
		case <-time.After(time.Minute):
			s.Close()
			t.Fatalf("the command waits at offset %d, and the client waits for offset %d", st.EndOffset, at+together)
		}
	}

	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func TestCursorRereadsOverwrittenPartialRecord(t *testing.T) { // R34: the disk was full in the middle of a record
	s := create(t, MinLimit, false)
	if err := write(s, Stdout, []byte("whole")); err != nil {
		t.Fatal(err)
	}

	f, err := os.OpenFile(s.path(0), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		t.Fatal(err)
	}

	f.Write([]byte{Stdout, 0, 0, 0, 9, 'h', 'a', 'l', 'f'})
	f.Close()
	c := s.Cursor(0)
	defer c.Close()

	if got, ok, err := c.Next(MaxRecord); err != nil || !ok || string(got.Data) != "whole" {
		t.Fatalf(`Next: got %+v, %v, error %v; want "whole"`, got, ok, err)
	}
	if err := write(s, Stderr, []byte("another")); err != nil {
		t.Fatal(err)
	}
	if got, ok, err := c.Next(MaxRecord); err != nil || !ok || got.Stream != Stderr || string(got.Data) != "another" {
		t.Fatalf(`Next: got %+v, %v, error %v; want "another" on stderr`, got, ok, err)
	}
}
