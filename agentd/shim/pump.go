package shim

import (
	"os"
	"sync"
	"time"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/core/system/pipesize"
)

const (
	// maxBatch is how many records are read at once from a command that writes a lot of output.
	maxBatch = 8
	// pipeSize is the pipe size, in bytes, for a command that writes a lot of output. It lets the command
	// keep writing while a batch is stored and sent.
	pipeSize = 1 << 20
	// maxFinalRead limits how many more bytes are read from each output stream after pumps.requestStop is called. It
	// must exceed the pipe's capacity, so that no buffered output is lost.
	maxFinalRead = 2 * pipeSize
)

// pumps copy the command's outputs to an outputWriter, with one goroutine for each output.
//
// A pump never discards output that it has read. After requestStop(), it reads on until it reaches maxFinalRead or
// no more output is available. The time that a write takes does not count as idle time, because the command may
// produce more output meanwhile.
type pumps struct {
	outputs []*os.File
	sink    outputWriter
	allDone chan struct{} // closed when all pumps have ended

	mu           sync.Mutex
	waitingSince []time.Time // when each pump began to wait for output; zero while it is writing
	done         []bool
	stopping     bool
}

// outputWriter stores output. `framed` holds the used slots of a batch. spoolAndBroadcast may overwrite the header
// space at the start of each slot.
type outputWriter interface {
	spoolAndBroadcast(stream byte, framed []byte) error
}

// startPumps starts copying the command's output.
func (c *command) startPumps(s outputWriter) *pumps {
	p := &pumps{outputs: c.outputs, sink: s, allDone: make(chan struct{}), waitingSince: make([]time.Time, len(c.outputs)), done: make([]bool, len(c.outputs))}
	var wg sync.WaitGroup
	for i := range c.outputs {
		wg.Go(func() { p.pumpStream(i) })
	}
	go func() { // this goroutine ends when all pumps have ended; the caller stops them
		defer close(p.allDone)
		wg.Wait()
	}()
	return p
}

func (p *pumps) pumpStream(i int) {
	defer p.markDone(i)
	f, b := p.outputs[i], newOutputBatch(1)
	take := func(framed []byte) bool {
		return len(framed) == 0 || p.sink.spoolAndBroadcast(outputspool.Stdout+byte(i), framed) == nil
	}

	for p.markWaiting(i) {
		framed, err := b.read(f, false)
		p.clearWaiting(i)
		streamEnded := err != nil && !os.IsTimeout(err)
		if !take(framed) || streamEnded {
			return
		}
		if len(framed) == slotSize && len(b.payloads) == 1 { // the command probably has much more output
			b = newOutputBatch(maxBatch)
			pipesize.Enlarge(f, pipeSize)
		}
	}

	f.SetReadDeadline(time.Time{}) // requestStop() has set a deadline in the past, which would make every read fail
	for got := 0; got < maxFinalRead; {
		framed, err := b.read(f, true)
		if err != nil || !take(framed) {
			return
		}
		got += len(framed)
	}
}

// markWaiting records that a pump waits for output. It returns false if the pump must stop.
func (p *pumps) markWaiting(i int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.stopping {
		p.waitingSince[i] = time.Now()
	}
	return !p.stopping
}

func (p *pumps) clearWaiting(i int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waitingSince[i] = time.Time{}
}

func (p *pumps) markDone(i int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done[i] = true
}

// isIdleFor reports whether every pump has ended or has waited for output for at least d.
func (p *pumps) isIdleFor(d time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, since := range p.waitingSince {
		wasActive := since.IsZero() || time.Since(since) < d
		if !p.done[i] && wasActive {
			return false
		}
	}
	return true
}

// requestStop makes the pumps read what is available now, and then end.
func (p *pumps) requestStop() {
	p.mu.Lock()
	defer p.mu.Unlock() // without the lock, a pump could clear its read deadline before the code below sets it
	p.stopping = true
	for _, f := range p.outputs {
		f.SetReadDeadline(time.Unix(1, 0))
	}
}
