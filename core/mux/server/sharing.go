package server

import (
	"io"
	"sync"
	"time"

	"fleet.example/fleet/core/system/socket"
)

// A command that moves bulkBytes within bulkPeriod, as rsync does, counts as a bulk transfer for the next bulkPeriod.
const (
	bulkBytes  = 512 << 10
	bulkPeriod = 30 * time.Second
)

// trafficTracker tracks the commands that have streams on a connection. The zero value is ready, and is safe for concurrent use.
type trafficTracker struct {
	mu       sync.Mutex
	commands map[string]*commandTraffic // by mux.Hello.CommandID
}

// commandTraffic is one command's use of a connection.
type commandTraffic struct {
	streamCount int
	pacesItself bool // the command asks whether to yield
	periodStart time.Time
	periodBytes int // moved since then
	bulkUntil   time.Time
}

// addStream records a command's stream until remove() is called. The stream must pass the size of each read and write to count().
func (tracker *trafficTracker) addStream(command string) (count func(bytes int), remove func()) {
	tracker.mu.Lock()
	defer tracker.mu.Unlock()

	if tracker.commands == nil {
		tracker.commands = map[string]*commandTraffic{}
	}

	t := tracker.commands[command]
	if t == nil {
		t = new(commandTraffic)
		tracker.commands[command] = t
	}

	t.streamCount++
	count = func(bytes int) {
		tracker.mu.Lock()
		defer tracker.mu.Unlock()
		t.add(bytes, time.Now())
	}

	return count, func() {
		tracker.mu.Lock()
		defer tracker.mu.Unlock()
		if t.streamCount--; t.streamCount == 0 {
			delete(tracker.commands, command)
		}
	}
}

func (t *commandTraffic) add(bytes int, now time.Time) {
	if now.Sub(t.periodStart) > bulkPeriod {
		t.periodStart, t.periodBytes = now, 0
	}
	if t.periodBytes += bytes; t.periodBytes >= bulkBytes {
		t.bulkUntil = now.Add(bulkPeriod)
		t.periodStart, t.periodBytes = now, 0
	}
}

// shouldYield reports whether a copy helps another command by yielding. An unpaced bulk transfer may fill the queue
// anyway, and the copy would then starve.
func (tracker *trafficTracker) shouldYield(asker string) bool {
	tracker.mu.Lock()
	defer tracker.mu.Unlock()

	var hasOther, hasBulk bool
	for command, t := range tracker.commands {
		if command == asker {
			t.pacesItself = true
			continue
		}
		hasOther = true
		if !t.pacesItself && time.Now().Before(t.bulkUntil) {
			hasBulk = true
		}
	}

	return hasOther && !hasBulk
}

// countedWriter passes the size of each write to count().
type countedWriter struct {
	io.Writer
	count func(bytes int)
}

func (w countedWriter) Write(p []byte) (int, error) {
	w.count(len(p))
	return w.Writer.Write(p)
}

// SetWriteBuffer lets socket.CopyAdaptive widen the underlying socket's buffer.
func (w countedWriter) SetWriteBuffer(int) error {
	socket.GrowSendBuffer(w.Writer)
	return nil
}
