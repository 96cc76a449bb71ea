package stripe

import (
	"context"
	"errors"
	"net"
	"time"
)

// ChannelWindow is how many bytes an SSH channel carries in one round trip.
const ChannelWindow = 2 << 20

// MinRoundTrip is the round trip from which one channel carries less than the processors can.
const MinRoundTrip = 10 * time.Millisecond

// dialTimeout limits the opening of a set, including its logins.
const dialTimeout = time.Minute

// step says when and how a stream grows. A stream grows only while it comes close to a window. If the link limits it, lanes would
// only lengthen the queue in which keystrokes wait.
type step struct {
	from        speed // what a stream with lanes must reach
	connections []int // of each lane; see Route.Dial
}

// speed is in channel windows per round trip.
type speed struct {
	steady float64 // of the slower of the last two windows, because buffers can swallow or hold one
	burst  float64 // of the last window
}

// nearWindow is the steady speed that every step needs.
const nearWindow = 0.7

// steps are tried in this order, each once, until the stream has maxLanes.
var steps = []step{
	{speed{}, []int{0, 0, 0, 0}},
	// A default TCP send buffer carries about 1.4 windows, in bursts at the link's speed. If the link is not much faster than that,
	// new connections are slower for many seconds: they leave slow start early, and the slowest lane sets the pace.
	{speed{burst: 2.1}, []int{1, 2, 3, 4, 1, 2, 3, 4}},
	{speed{steady: 2.1}, []int{0, 0, 0, 0, 0, 0, 0, 0}}, // for kernels with larger buffers
}

// Route is how a client opens lanes.
type Route struct {
	ID        string // see Registry.Add
	RoundTrip time.Duration
	// Dial opens a lane over the network connection with this number, where 0 is the stream's own.
	Dial func(ctx context.Context, connection int) (net.Conn, error)
	// Present sends the ticket to Registry.Serve. Its error wraps ErrRefused if the ticket has certainly not arrived there.
	Present func(ctx context.Context, lane net.Conn, ticket string) (net.Conn, error)
}

// grower is guarded by Conn.mu.
type grower struct {
	route          Route
	wire, progress meter
	nextStep       int
	isBusy         bool // a step is in progress, or no further one is wanted
}

// GrowAsNeeded lets the client's end open lanes in the background while windows limit the stream. That ends with Close.
func (c *Conn) GrowAsNeeded(route Route) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.grower = &grower{route: route}
}

// meter times a stream, window by window.
type meter struct {
	bytes    int
	began    time.Time
	previous time.Duration
	toSkip   int // windows
}

// settlingWindows is how many windows to ignore after lanes join, because their empty buffers inflate the speed.
const settlingWindows = 3

// add returns the speed whenever a window is complete, and otherwise zero.
func (m *meter) add(bytes int, roundTrip time.Duration) speed {
	if m.began.IsZero() {
		m.began, m.previous = time.Now(), time.Hour
	}
	if m.bytes += bytes; m.bytes < ChannelWindow {
		return speed{}
	}

	took := time.Since(m.began)
	slower := max(took, m.previous)
	m.bytes, m.began, m.previous = m.bytes-ChannelWindow, time.Now(), took
	if m.toSkip > 0 {
		m.toSkip--
		return speed{}
	}
	return speed{steady: roundTrip.Seconds() / slower.Seconds(), burst: roundTrip.Seconds() / took.Seconds()}
}

func (c *Conn) observeWire(bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g := c.grower; g != nil {
		c.growIfFast(g.wire.add(bytes, g.route.RoundTrip))
	}
}

// ObserveProgress counts the content that has arrived at either end. A compressed stream can fill the buffers of its protocol,
// which grow only with its lanes, while the connection has room.
func (c *Conn) ObserveProgress(bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g := c.grower; g != nil && len(c.sets) == 1 {
		c.growIfFast(g.progress.add(bytes, g.route.RoundTrip))
	}
}

// growIfFast starts the next step if it is due. The caller holds the mutex.
func (c *Conn) growIfFast(now speed) {
	g := c.grower
	if g.isBusy || g.nextStep == len(steps) || now.steady < nearWindow {
		return
	}
	if from := steps[g.nextStep].from; len(c.sets) > 1 && (now.steady < from.steady || now.burst < from.burst) {
		return
	}

	attempt := g.nextStep
	g.nextStep++
	g.isBusy = true
	go func() { // this goroutine ends after its time limits, or with c.ctx
		err := c.grow(g.route, attempt, steps[attempt].connections)

		c.mu.Lock()
		defer c.mu.Unlock()
		if err == nil {
			g.wire.toSkip = settlingWindows
		}
		g.isBusy = c.isInDoubt || errors.Is(err, ErrRefused) || len(c.sets[len(c.sets)-1]) == maxLanes
	}()
}

// grow adds one set. After an error, the stream stays as it is.
func (c *Conn) grow(route Route, attempt int, connections []int) error {
	ctx, cancel := context.WithTimeout(c.ctx, dialTimeout)
	defer cancel()

	lanes := make([]net.Conn, len(connections))
	dial := func(i int) (err error) {
		lanes[i], err = route.Dial(ctx, connections[i])
		return err
	}

	first := 0
	if connections[0] > 0 { // a server that refuses logins must see only one
		if err := dial(0); err != nil {
			return err
		}
		first = 1
	}

	if err := inParallel(len(lanes)-first, cancel, func(i int) error { return dial(first + i) }); err != nil {
		closeAll(lanes)
		return err
	}
	return c.joinLanes(route, attempt, lanes)
}
