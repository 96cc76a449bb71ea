package filecopy

import (
	"errors"
	"fmt"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/protocol/wire"
)

func TestCheckpointIncludesOnlyFlushedItems(t *testing.T) {
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := t.TempDir()
		writeDated(t, dir+"/1/in-the-way")
		writeDated(t, dir+"/4/in-the-way")
		disk.Watch(dir)

		turn := func(f frames, name string) frames { return appendFrame(f, Turn, []byte(name)) }
		sent := turn(frames{}.dir(1, 0, ""), "0").small(1, "0", "a")
		sent = turn(sent, "1").small(1, "1", "blocked")
		sent = turn(sent, "2").dir(2, 1, "2").small(2, "file", "bc").up(2)
		sent = turn(sent, "3").small(1, "3", "def")
		sent = turn(sent, "4").small(1, "4", "blocked")

		var last Checkpoint
		check := func(c Checkpoint) {
			last = c
			for i := 0; fmt.Sprint(i) < c.NextItem; i++ {
				if err := disk.Check(fmt.Sprint(dir, "/", i)); err != nil {
					t.Errorf("before member %s: %v", c.NextItem, err)
				}
			}
		}
		_, _, err := sent.receivedAt(t, groupDestination(t, dir, 5), ReceiveOptions{Recursive: true, OnCheckpoint: check})

		want := Checkpoint{NextItem: "4", Totals: Result{Files: 3, Directories: 1, Bytes: 6}, ProblemCount: 1}
		if err == nil || last != want {
			t.Errorf("got %+v and the error %v, want %+v and an interrupted copy", last, err, want)
		}
	})
}

// The kernel reports a failed flush only once, so a retry would succeed without the data.
func TestFailedFlushOutranksLostConnection(t *testing.T) {
	x, y := pair(t)
	lose := func(name string, state ItemState) {
		if name == "1" && state == ItemBegun {
			x.Close()
		}
	}
	r := NewReceiver(t.Context(), y, groupDestination(t, t.TempDir(), 2), ReceiveOptions{Recursive: true, OnItemState: lose})
	r.checkpointer.unwrittenBytes = func(written fileSystemSet) int64 {
		<-r.checkpointer.writersIdle // Run has noticed the loss
		written.close()
		return 0
	}

	first := frames(appendFrame(frames{}.dir(1, 0, ""), Turn, []byte("0"))).dir(2, 1, "0").small(2, "file", "a").up(2)
	if _, err := x.Write(appendFrame(first, Turn, []byte("1"))); err != nil {
		t.Fatal(err)
	}

	if _, err := r.Run(); !errors.As(err, new(*wire.Refusal)) {
		t.Errorf("got %v, want the error of the flush", err)
	}
}
