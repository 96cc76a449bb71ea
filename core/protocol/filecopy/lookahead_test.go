package filecopy

import (
	"fmt"
	"math"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/core/protocol/wire"
)

func TestLookaheadFitsDescriptorLimit(t *testing.T) {
	for _, c := range []struct {
		name          string
		descriptors   uint64
		running, want int
	}{
		{"low limit", 1024, 1, minLookahead},
		{"low limit, many copies", 1024, 16, minLookahead},
		{"kernel default", 4096, 1, 256},
		{"kernel default, second copy", 4096, 2, 128},
		{"systemd default", 524288, 32, maxLookahead},
		{"unlimited", math.MaxUint64, 1, maxLookahead},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := lookaheadForFDLimit(c.descriptors, c.running); got != c.want {
				t.Errorf("got %d, want %d", got, c.want)
			}
		})
	}
}

// treeOfDirectories returns a tree whose directories each contain one file.
func treeOfDirectories(t *testing.T, count, fileSize int) string {
	root := t.TempDir()
	for i := range count {
		dir := fmt.Sprint(root, "/", i)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		write(t, dir+"/file", string(make([]byte, fileSize)), 0o600)
	}
	return root
}

func TestSenderAsksAheadWithoutAnswers(t *testing.T) {
	tree := treeOfDirectories(t, maxLookahead/2+10, 1)
	for _, c := range []struct {
		name            string
		lookahead, want int
	}{
		{"older receiver", 0, minLookahead},
		{"agreed limit", 256, 256},
		{"excessive limit", math.MaxInt, maxLookahead},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				src, err := OpenSource(LocalFS{}, tree, true)
				if err != nil {
					t.Fatal(err)
				}
				defer src.Close()

				near, far := net.Pipe()
				var wg sync.WaitGroup
				wg.Go(func() {
					NewSender(t.Context(), near, src, SendOptions{SkipExisting: true, MaxQueuedTasks: c.lookahead}).Run()
				})
				queries := 0
				wg.Go(func() {
					reader := NewFrameReader(far)
					for frame, _, err := reader.Next(); err == nil; frame, _, err = reader.Next() {
						if frame == Query {
							queries++
						}
					}
				})

				synctest.Wait()
				far.Close()
				wg.Wait()
				if want := c.want/2 + 1; queries != want { // each directory takes two tasks
					t.Errorf("got %d queries in the first round trip, want %d", queries, want)
				}
			})
		})
	}
}

func TestReceiverAcceptsFullLookaheadOfLargeFiles(t *testing.T) {
	a := attempt{from: treeOfDirectories(t, 2*maxAnnouncedFiles, MaxSmall+1), to: t.TempDir(), as: wire.TreeNamed}
	a.again = true
	a.lookahead = maxLookahead

	if o := a.run(t); o.sent != nil || o.received != nil || o.result.Files != 2*maxAnnouncedFiles {
		t.Errorf("got %+v, want %d files", o, 2*maxAnnouncedFiles)
	}
}
