package outputspool

import (
	"bytes"
	"crypto/rand"
	"testing"
	"testing/synctest"
)

func TestOutputContinuesInMemoryWhileDiskFails(t *testing.T) { // R34
	synctest.Test(t, func(t *testing.T) {
		s := create(t, 8*MinLimit, false)
		dir, c := s.dir, s.Cursor(0)
		defer c.Close()

		c.segmentPath = func(start int64) string { return segmentPath(dir, start) } // reads keep working
		// Simulate a failing disk with an invalid directory name. No segment after the first can get a file.
		s.dir += "\x00"
		want := make([]byte, 6*MinLimit)
		rand.Read(want)
		go write(s, Stdout, want)
		if synctest.Wait(); !s.IsAppendBlocked() || s.SaveToDisk() == nil {
			t.Fatalf("the spool does not wait for an acknowledgement: %+v", s.State())
		}

		var got []byte
		for len(got) < len(want) {
			s.Ack(int64(len(got)) - s.AckIntervalBytes())
			synctest.Wait()
			more, _ := readAll(t, c, 1000)
			if len(more) == 0 {
				t.Fatalf("the output stops at %d", len(got))
			}
			got = append(got, more...)
		}

		if !bytes.Equal(got, want) {
			t.Fatal("the output differs")
		}

		s.dir, s.undeletedFiles[0] = dir, dir+"/0000000000000000"+segmentSuffix
		if err := s.SaveToDisk(); err != nil {
			t.Fatal(err)
		}

		stored, err := Open(dir)
		if err != nil {
			t.Fatal(err)
		}

		if got, lost := readAll(t, stored.Cursor(0), MaxRecord); lost > s.ackedOffset || !bytes.Equal(got[lost:], want[lost:]) {
			t.Errorf("after the repair, the files have %d bytes, of which %d are lost", len(got), lost)
		}
	})
}

func TestGrownHoldTakesMoreBeforeItWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := CreateHeld(t.TempDir()+"/spool", 16*MinLimit, MinLimit)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()

		s.GrowHold(4 * MinLimit)
		go write(s, Stdout, make([]byte, 8*MinLimit))
		synctest.Wait()
		if held := s.State().EndOffset; held < 3*MinLimit || held > 4*MinLimit {
			t.Errorf("the spool holds %d bytes, want nearly %d", held, 4*MinLimit)
		}
	})
}

func TestLaggingReaderNeverSeesReusedMemory(t *testing.T) {
	s, err := CreateHeld(t.TempDir()+"/spool", MinLimit, MinLimit)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	s.AllowDropping()

	var written []byte
	replaceAllOutput := func() {
		more := make([]byte, 2*MinLimit)
		rand.Read(more)
		written = append(written, more...)
		write(s, Stdout, more)
	}
	replaceAllOutput()

	for _, dropsDuringRead := range []bool{false, true} {
		c := s.Cursor(s.State().OldestOffset)
		locate := c.locate
		c.locate = func(at int64) (State, segment) {
			if dropsDuringRead {
				defer replaceAllOutput() // after the cursor has found its segment, and before it reads
			}
			return locate(at)
		}

		chunk, _, err := c.Next(1000)
		replaceAllOutput()
		if want := written[chunk.Offset:][:1000]; err != nil || !bytes.Equal(chunk.Data, want) {
			t.Fatalf("dropped during the read: %t; got %d other bytes at %d, and %v", dropsDuringRead, len(chunk.Data), chunk.Offset, err)
		}

		c.locate = locate
		if gap, _, err := c.Next(1000); err != nil || gap.Data != nil || gap.LostEndOffset != s.State().OldestOffset {
			t.Fatalf("got %d bytes, a gap until %d and %v; want only a gap", len(gap.Data), gap.LostEndOffset, err)
		}
		if got, lost := readAll(t, c, MaxRecord); lost > 0 || !bytes.HasSuffix(written, got) || c.Offset() != int64(len(written)) {
			t.Fatalf("got %d other bytes after the gap, and lost %d", len(got), lost)
		}
	}
}
