package stripe

import (
	"context"
	"errors"
	"net"
	"slices"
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
	connections []int // of each lane (see Route.Dial), or nil for Conn.spread
}

// speed is in channel windows per round trip.
type speed struct {
	steady float64 // of the slower of the last two windows, because buffers can swallow or hold one
	burst  float64 // of the last window
}

// nearWindow is the steady speed that every step needs.
const nearWindow = 0.7

// The step at spreadStep is repeated after spreadRetryDelay, because the route may then allow logins again.
const (
	spreadStep       = 1
	spreadRetryDelay = 35 * time.Second
)

// steps are tried in this order, until the stream has maxLanesPerSet or maxSets.
var steps = []step{
	{speed{}, []int{0, 0, 0, 0}},
	// A default TCP send buffer carries about 1.4 windows, in bursts at the link's speed. If the link is not much faster than that,
	// new connections are slower for many seconds: they leave slow start early, and the slowest lane sets the pace.
	{speed{burst: 2.1}, nil},
	{speed{steady: 2.1}, []int{0, 0, 0, 0, 0, 0, 0, 0}}, // for kernels with larger buffers
}

// Route is how a client opens lanes.
type Route struct {
	ID        string // see Registry.Add
	RoundTrip time.Duration
	// Dial opens a lane over the network connection with this number, where 0 is the stream's own.
	Dial func(ctx context.Context, connection int) (net.Conn, error)
	// Watch opens that network connection if necessary. A read of the result returns when the connection has ended.
	Watch func(ctx context.Context, connection int) (net.Conn, error)
	// Present sends the ticket to Registry.Serve. Its error wraps ErrRefused if the ticket has certainly not arrived there.
	Present func(ctx context.Context, lane net.Conn, ticket string) (net.Conn, error)
}

// grower is guarded by Conn.mu.
type grower struct {
	route          Route
	wire, progress meter
	nextStep       int
	attempts       int
	spreadAt       time.Time // when spreadStep last began
	hasOwnLanes    bool      // the stream's own connection can carry lanes
	isBusy         bool      // a step is in progress, or no further one is wanted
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
	if g.nextStep > spreadStep && time.Since(g.spreadAt) > spreadRetryDelay {
		g.nextStep = spreadStep
	}
	if g.isBusy || g.nextStep == len(steps) || now.steady < nearWindow {
		return
	}
	from := steps[g.nextStep].from
	isTooSlow := now.steady < from.steady || now.burst < from.burst
	if len(c.sets) > 1 && isTooSlow {
		return
	}

	if g.nextStep == spreadStep {
		g.spreadAt = time.Now()
	}
	attempt, connections := g.attempts, steps[g.nextStep].connections
	g.attempts++
	g.nextStep++
	g.isBusy = true
	go func() { // this goroutine ends after its time limits, or with c.ctx
		var err error
		if connections == nil {
			err = c.spread(g.route, attempt, g.hasOwnLanes)
		} else {
			err = c.grow(g.route, attempt, connections)
		}

		c.mu.Lock()
		defer c.mu.Unlock()
		if err == nil {
			g.wire.toSkip = settlingWindows
			g.hasOwnLanes = g.hasOwnLanes || connections != nil
		}
		isFull := len(c.sets) > maxSets || len(c.sets[len(c.sets)-1]) == maxLanesPerSet
		g.isBusy = c.isInDoubt || errors.Is(err, ErrRefused) || isFull
	}()
}

// spread adds a set with two lanes on each of up to four connections. From then on, the end of any of them closes the stream (R60).
// The reader alone would not notice, because it can wait on another lane for an answer to the bytes that were lost.
func (c *Conn) spread(route Route, attempt int, usesOwn bool) error {
	watches, open := c.watchConnections(route, usesOwn)
	err := errors.New("the route offers too few connections")
	if len(open) > 1 {
		err = c.grow(route, attempt, slices.Concat(open, open))
	}
	if err != nil {
		closeAll(watches)
		return err
	}

	context.AfterFunc(c.ctx, func() { closeAll(watches) })
	for _, watch := range watches {
		go func() { // this goroutine ends with the stream
			watch.Read(make([]byte, 1))
			c.cancel(errBroken)
			c.Close()
		}()
	}
	return nil
}

// watchConnections returns the numbers of the connections that can take lanes, and watches for them and the stream's own.
func (c *Conn) watchConnections(route Route, usesOwn bool) (watches []net.Conn, open []int) {
	ctx, cancel := context.WithTimeout(c.ctx, dialTimeout)
	defer cancel()

	watches = make([]net.Conn, 5)
	if usesOwn {
		watches = watches[:4]
	}
	watch := func(n int) (err error) {
		watches[n], err = route.Watch(ctx, n)
		return err
	}
	if watch(0) == nil && watch(1) == nil { // a server that refuses logins must see only one
		inParallel(len(watches)-2, func() {}, func(i int) error { return watch(i + 2) })
	}

	for n, watch := range watches {
		if watch != nil && (n > 0 || usesOwn) {
			open = append(open, n)
		}
	}
	return slices.DeleteFunc(watches, func(watch net.Conn) bool { return watch == nil }), open
}

// grow adds one set. After an error, the stream stays as it is.
func (c *Conn) grow(route Route, attempt int, connections []int) error {
	ctx, cancel := context.WithTimeout(c.ctx, dialTimeout)
	defer cancel()

	lanes := make([]net.Conn, len(connections))
	err := inParallel(len(lanes), cancel, func(i int) (err error) {
		lanes[i], err = route.Dial(ctx, connections[i])
		return err
	})
	if err != nil {
		closeAll(lanes)
		return err
	}
	return c.joinLanes(route, attempt, lanes)
}
