package filecopy

import (
	"encoding/hex"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/core/protocol/wire"
)

// A retry must not resend an item that a consumer has moved away, but it must resend one that a power cut has destroyed. The
// receiver therefore flushes finished items in the background, and only then reports them. Items that finish during one
// flush share the next.

// Checkpoint says that a group's leading items are on the disk, except for their reported problems. A retry can omit them.
type Checkpoint struct {
	Next     string // the first item that is not included
	Totals   Result // of the included items
	Problems int64  // how many problems they had; those were reported before any others
}

// CheckpointFunc is called with each checkpoint, in order. It can be nil.
type CheckpointFunc func(Checkpoint)

func (f CheckpointFunc) report(c Checkpoint) {
	if f != nil {
		f(c)
	}
}

// hear handles a Flushed frame.
func (f CheckpointFunc) hear(p []byte) error {
	c, err := parseCheckpoint(p)
	if err == nil {
		f.report(c)
	}
	return err
}

// Encode returns the checkpoint as the value of an HTTP header.
func (c Checkpoint) Encode() string { return hex.EncodeToString(c.payload()) }

// DecodeCheckpoint is the inverse of Encode.
func DecodeCheckpoint(s string) (Checkpoint, error) {
	p, err := hex.DecodeString(s)
	if err != nil {
		return Checkpoint{}, malformed("the checkpoint is not hexadecimal")
	}
	return parseCheckpoint(p)
}

func (c Checkpoint) append(b []byte) []byte { return appendRaw(b, Flushed, c.payload()) }

func (c Checkpoint) payload() []byte {
	var p []byte
	for _, n := range []int64{c.Totals.Files, c.Totals.Directories, c.Totals.Links, c.Totals.Bytes, c.Totals.Kept, c.Problems} {
		p = u64(p, uint64(n))
	}
	return append(p, c.Next...)
}

func parseCheckpoint(p []byte) (c Checkpoint, err error) {
	f := fields{p: p}
	c.Totals = Result{Files: f.count(), Directories: f.count(), Links: f.count(), Bytes: f.count(), Kept: f.count()}
	c.Problems = f.count()
	c.Next = string(f.rest())
	if err := f.end(); err != nil {
		return c, err
	}
	return c, checkName(1, c.Next)
}

// dueCheckpoint is a checkpoint whose flush has not begun. Next is empty if there is none.
type dueCheckpoint struct {
	Checkpoint
	written fileSystems
	dirtied int64
}

// checkpoints flushes what a receiver has written: finished items in the background, and the rest at the end. It is safe
// for concurrent use.
type checkpoints struct {
	dst       *Destination
	flushed   func(Checkpoint)
	failed    func(error)             // called if a background flush fails
	unwritten func(fileSystems) int64 // see unwrittenBytes

	own     ownEntries
	dirtied atomic.Int64 // bytes of finished files that were written, rather than skipped, since the last checkpoint

	flushing    sync.WaitGroup // waits for flushDue
	writersIdle chan struct{}  // closed by wait
	idleOnce    sync.Once

	mu         sync.Mutex
	due        dueCheckpoint
	isFlushing bool  // flushDue is running, or has failed
	err        error // see failure
}

func newCheckpoints(dst *Destination, flushed func(Checkpoint), failed func(error)) *checkpoints {
	c := &checkpoints{dst: dst, flushed: flushed, failed: failed, unwritten: unwrittenBytes, writersIdle: make(chan struct{})}
	c.own.current = newEntryBatch()
	c.own.finished = newEntryBatch()
	return c
}

// queue schedules a flush of everything that was written so far.
func (c *checkpoints) queue(checkpoint Checkpoint, written fileSystems) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.own.finishItem()
	c.due.Checkpoint = checkpoint
	c.due.written = written
	c.due.dirtied += c.dirtied.Swap(0)

	if !c.isFlushing {
		c.isFlushing = true
		c.flushing.Go(c.flushDue)
	}
}

// flushDue flushes and reports checkpoints until none is due. It continues after a lost connection, because the retry
// starts from the last one.
func (c *checkpoints) flushDue() {
	for {
		c.mu.Lock()
		due, batch := c.due, c.own.takeFinished()
		c.due = dueCheckpoint{}
		c.isFlushing = due.Next != ""
		c.mu.Unlock()

		if due.Next == "" {
			return
		}

		err := c.flushBatch(batch, due.written, due.dirtied)
		c.own.release(batch)
		if err != nil {
			c.failed(c.recordFailure(err, c.dst.path))
			return // isFlushing stays set, because any later checkpoint would include this batch
		}

		c.flushed(due.Checkpoint)
	}
}

// wait waits for the background flush. Call it only after the last write.
func (c *checkpoints) wait() {
	c.idleOnce.Do(func() { close(c.writersIdle) })
	c.flushing.Wait()
}

// flushRest flushes the entries that no checkpoint includes. Call it after wait.
func (c *checkpoints) flushRest(written fileSystems) error {
	return c.flushBatch(c.own.current, written, c.dirtied.Load())
}

// recordFailure returns the error to report for a failed flush, and keeps the first one. Even for EROFS, its code is never one
// that tells the client to continue with other sources.
func (c *checkpoints) recordFailure(cause error, path string) error {
	failure := refusal(cause, "cannot flush "+path)
	if failure.Code != wire.CodeDiskFull {
		failure.Code = wire.CodeInternal
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.err == nil {
		c.err = failure
	}
	return failure
}

// failure returns why a flush has failed, or nil.
func (c *checkpoints) failure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// reportCheckpoint tells both sides that a checkpoint is on the disk.
func (r *Receiver) reportCheckpoint(c Checkpoint) {
	r.o.Flushed.report(c)
	r.main.put(c.append) // the lane's other users report an error
}
