package stripe

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// joinedLane is a lane that the server has accepted.
type joinedLane struct{ net.Conn }

func (joinedLane) Read(p []byte) (int, error) { return bytes.NewReader([]byte{answerJoined}).Read(p) }

func TestStreamGrowsOnlyWhileWindowsLimitIt(t *testing.T) { // R32
	const roundTrip = 100 * time.Millisecond
	const defaultBuffer = 44 << 16
	own, further := []int{0, 0, 0, 0}, []int{0, 0, 1, 1, 2, 2, 3, 3}
	began := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC) // the start of synctest's clock
	for _, c := range []struct {
		name      string
		mbit, mib int
		buffer    int // the most bytes in a round trip, or 0
		swallowed int // the bytes that pass at once when the first lanes have joined
		refuses   func(connection int) bool
		want      []int // the connections of the lanes that are dialed, sorted
	}{
		{name: "short", mbit: 1000, mib: 3},
		{name: "slow link", mbit: 100, mib: 100},
		{name: "nearly one window", mbit: 130, mib: 100, want: own},
		{name: "link that one connection fills", mbit: 200, mib: 100, want: own},
		{name: "link with little room", mbit: 330, mib: 100, buffer: defaultBuffer, want: own},
		{name: "link with enough room", mbit: 380, mib: 100, buffer: defaultBuffer, want: slices.Concat(own, further)},
		{name: "buffers of new lanes are not a burst", mbit: 200, mib: 100, swallowed: 2 * ChannelWindow, want: own},
		{name: "fast link", mbit: 1000, mib: 100, want: slices.Concat(own, further)},
		{name: "fast link in bursts", mbit: 1000, mib: 100, buffer: defaultBuffer, want: slices.Concat(own, further)},
		{name: "tunnel", mbit: 130, mib: 100, refuses: func(n int) bool { return n == 0 }, want: slices.Concat(own, []int{1, 1, 2, 2, 3, 3, 4, 4})},
		{name: "refused login", mbit: 1000, mib: 100, buffer: defaultBuffer, refuses: func(n int) bool { return n > 0 }, want: own},
		{name: "two logins", mbit: 1000, mib: 100, refuses: func(n int) bool { return n == 2 }, want: slices.Concat(own, []int{0, 0, 1, 1, 3, 3})},
		{name: "tunnel with one login", mbit: 130, mib: 100, refuses: func(n int) bool { return n != 1 }, want: slices.Concat(own, own, own)},
		{name: "logins only later", mbit: 1000, mib: 1200, buffer: defaultBuffer, want: slices.Concat(own, further),
			refuses: func(n int) bool { return n > 0 && time.Since(began) < 30*time.Second }},
		{name: "large kernel buffers", mbit: 600, mib: 100, refuses: func(n int) bool { return n > 0 }, want: slices.Concat(own, own, own)},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex
				var dialed []int
				route := Route{RoundTrip: roundTrip}
				route.Dial = func(_ context.Context, connection int) (net.Conn, error) {
					mu.Lock()
					defer mu.Unlock()
					dialed = append(dialed, connection)
					if c.refuses != nil && c.refuses(connection) {
						return nil, errors.New("refused")
					}
					lane, _ := net.Pipe()
					return lane, nil
				}
				route.Watch = func(_ context.Context, connection int) (net.Conn, error) {
					if connection > 0 && c.refuses != nil && c.refuses(connection) {
						return nil, errors.New("refused")
					}
					watch, _ := net.Pipe()
					return watch, nil
				}
				route.Present = func(_ context.Context, lane net.Conn, _ string) (net.Conn, error) { return joinedLane{lane}, nil }

				plain, _ := net.Pipe()
				stream := New(plain, 0, 0)
				defer stream.Close()
				stream.GrowAsNeeded(route)

				const piece = 64 << 10
				swallowed := c.swallowed
				for sent := 0; sent < c.mib<<20; sent += piece {
					if c.buffer > 0 {
						time.Sleep(time.Until(began.Add(time.Duration(sent/c.buffer) * roundTrip)))
					}
					time.Sleep(piece * 8 * time.Microsecond / time.Duration(c.mbit))
					for ; swallowed > 0 && stream.Lanes() > 1; swallowed -= piece {
						stream.observeWire(piece)
					}
					stream.observeWire(piece)
				}
				synctest.Wait()

				if slices.Sort(dialed); !slices.Equal(dialed, c.want) {
					t.Errorf("dialed %v, want %v", dialed, c.want)
				}
			})
		})
	}
}

func TestWindowFollowsSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := Window{RoundTrip: 100 * time.Millisecond}
		run := func(roundTrips int, bytesEach int64) (size int64) {
			for range 10 * roundTrips {
				time.Sleep(w.RoundTrip / 10)
				size = w.Acknowledge(bytesEach / 10)
			}
			return size
		}

		if size := run(3, 5e6); size < 9e6 || size > 11e6 {
			t.Errorf("a fast stream gets %d bytes, want twice its 5 MB per round trip", size)
		}
		if size := run(2, 0); size < 7e6 {
			t.Errorf("a short pause leaves %d bytes", size)
		}
		if size := run(50, 1e5); size > 3e5 {
			t.Errorf("a stream that has slowed down keeps %d bytes", size)
		}
	})
}
