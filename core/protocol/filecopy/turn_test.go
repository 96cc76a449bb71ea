package filecopy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// groupOf opens both ends of a group. See createItem for the kinds; after "blocked-", a directory is in the item's way.
func groupOf(t *testing.T, kinds string) (*Source, *Destination) {
	t.Helper()
	from, to := t.TempDir(), t.TempDir()
	items := numberedItems(len(strings.Fields(kinds)))
	for i, kind := range strings.Fields(kinds) {
		kind, isBlocked := strings.CutPrefix(kind, "blocked-")
		items[i].SourcePath = wire.Bytes(fmt.Sprint(from, "/", i))
		createItem(t, string(items[i].SourcePath), kind)
		if isBlocked {
			writeDated(t, fmt.Sprint(to, "/", i, "/file"))
		}
	}

	src, err := OpenGroup(items, func(path string) (*Source, error) { return OpenSource(LocalFS{}, path, true) })
	if err != nil {
		t.Fatal(err)
	}
	dst := groupDestination(t, to, len(items))
	t.Cleanup(func() { dst.Close() })
	return src, dst
}

func runBoth(s *Sender, r *Receiver) error {
	var sent error
	var wg sync.WaitGroup
	wg.Go(func() { _, sent = s.Run() })
	_, received := r.Run()
	wg.Wait()
	return errors.Join(sent, received)
}

// itemLog collects what one side reports.
type itemLog struct {
	mu       sync.Mutex
	problems []string
	states   [ItemRefused + 1]string // the names that have reached each state
}

func (l *itemLog) onProblem(p Problem) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.problems = append(l.problems, path.Base(string(p.Path)))
}

func (l *itemLog) onItem(name string, state ItemState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.states[state] += name
}

func TestProblemsAreInOrderOfItems(t *testing.T) {
	src, dst := groupOf(t, "missing blocked-small missing missing small blocked-small blocked-large missing blocked-small blocked-large")
	var sender, receiver itemLog
	x, y := pair(t)
	err := runBoth(NewSender(t.Context(), x, src, SendOptions{OnProblem: sender.onProblem}),
		NewReceiver(t.Context(), y, dst, ReceiveOptions{OnProblem: receiver.onProblem}))

	want := strings.Fields("0 1 2 3 5 6 7 8 9")
	if err != nil || !slices.Equal(sender.problems, want) || !slices.Equal(receiver.problems, want) {
		t.Errorf("got %v from the sender, %v from the receiver and the error %v; want %v", sender.problems, receiver.problems, err, want)
	}
}

// stuckConn stops reading after a number of bytes, until the context ends.
type stuckConn struct {
	net.Conn
	ctx  context.Context
	left int
}

func (c *stuckConn) Read(p []byte) (int, error) {
	if c.left <= 0 {
		<-c.ctx.Done()
	}
	n, err := c.Conn.Read(p)
	c.left -= n
	return n, err
}

func TestInterruptedGroupReportsHowFarItGot(t *testing.T) {
	src, dst := groupOf(t, "small missing tree link large small large")
	if err := os.WriteFile(string(src.group.items[4].SourcePath), make([]byte, 6*sendBufferSize), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	var sender, receiver itemLog
	interruptAfterLink := func(name string, state ItemState) {
		sender.onItem(name, state)
		if name == "3" && state == ItemFinished {
			interrupt()
		}
	}

	x, y := net.Pipe()
	err := runBoth(NewSender(ctx, x, src, SendOptions{OnItemState: interruptAfterLink}),
		NewReceiver(ctx, &stuckConn{y, ctx, BlockSize}, dst, ReceiveOptions{Recursive: true, OnItemState: receiver.onItem}))

	want := [...]string{ItemBegun: "0234", ItemFinished: "023", ItemRefused: "1"}
	if err == nil || sender.states != want {
		t.Errorf("sender: got %q and the error %v, want %q and an error", sender.states, err, want)
	}
	want[ItemRefused] = ""
	if receiver.states != want {
		t.Errorf("receiver: got %q, want %q", receiver.states, want)
	}
}

func TestNextItemWaitsForSlowFlush(t *testing.T) {
	for _, c := range []struct {
		name            string
		yields, relayed bool
	}{
		{name: "direct"},
		{name: "yielding", yields: true},
		{name: "relayed", relayed: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			src, dst := groupOf(t, "large large")
			ctx, cancel := context.WithTimeout(t.Context(), 20*stallTimeout)
			defer cancel()

			x, y := net.Pipe()
			if c.relayed {
				to, receiver := net.Pipe()
				go Relay(ctx, y, to, RelayOptions{Pacing: NewPacing(c.yields)})
				y = receiver
			}

			flushSlowly := func(name string) {
				if path.Base(name) == "0" {
					time.Sleep(5 * stallTimeout)
				}
			}
			err := runBoth(NewSender(ctx, x, src, SendOptions{Pacing: NewPacing(c.yields)}),
				NewReceiver(ctx, y, dst, ReceiveOptions{Pacing: NewPacing(c.yields), OnWritten: flushSlowly}))
			if err != nil {
				t.Errorf("%s: got %v", c.name, err)
			}
		})
	}
}
