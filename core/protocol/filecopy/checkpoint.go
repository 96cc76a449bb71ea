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
	NextItem string // the first item that is not included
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

// handleFlushed handles a Flushed frame.
func (f CheckpointFunc) handleFlushed(p []byte) error {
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
		p = appendU64(p, uint64(n))
	}
	return append(p, c.NextItem...)
}

func parseCheckpoint(p []byte) (c Checkpoint, err error) {
	f := fieldReader{p: p}
	c.Totals = Result{Files: f.count(), Directories: f.count(), Links: f.count(), Bytes: f.count(), Kept: f.count()}
	c.Problems = f.count()
	c.NextItem = string(f.rest())
	if err := f.finish(); err != nil {
		return c, err
	}
	return c, checkName(1, c.NextItem)
}

// pendingCheckpoint is a checkpoint whose flush has not begun. NextItem is empty if there is none.
type pendingCheckpoint struct {
	Checkpoint
	fileSystems fileSystems
	dirtyBytes  int64
}

// checkpointer flushes what a receiver has written: finished items in the background, and the rest at the end. It is safe
// for concurrent use.
type checkpointer struct {
	dst            *Destination
	onFlushed      func(Checkpoint)
	onFailure      func(error)             // called if a background flush fails
	unwrittenBytes func(fileSystems) int64 // see unwrittenBytes

	entries    entryTracker
	dirtyBytes atomic.Int64 // bytes of finished files that were written, rather than skipped, since the last checkpoint

	flushing    sync.WaitGroup // waits for flushPending
	writersIdle chan struct{}  // closed by wait
	idleOnce    sync.Once

	mu         sync.Mutex
	pending    pendingCheckpoint
	isFlushing bool  // flushPending is running, or has failed
	err        error // see failure
}

func newCheckpointer(dst *Destination, flushed func(Checkpoint), failed func(error)) *checkpointer {
	c := &checkpointer{dst: dst, onFlushed: flushed, onFailure: failed, unwrittenBytes: unwrittenBytes, writersIdle: make(chan struct{})}
	c.entries.current = newEntryBatch()
	c.entries.finished = newEntryBatch()
	return c
}

// queue schedules a flush of everything that was written so far.
func (c *checkpointer) queue(checkpoint Checkpoint, written fileSystems) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.entries.finishItem()
	c.pending.Checkpoint = checkpoint
	c.pending.fileSystems = written
	c.pending.dirtyBytes += c.dirtyBytes.Swap(0)

	if !c.isFlushing {
		c.isFlushing = true
		c.flushing.Go(c.flushPending)
	}
}

// flushPending flushes and reports checkpoints until none is due. It continues after a lost connection, because the retry
// starts from the last one.
func (c *checkpointer) flushPending() {
	for {
		c.mu.Lock()
		due, batch := c.pending, c.entries.takeFinished()
		c.pending = pendingCheckpoint{}
		c.isFlushing = due.NextItem != ""
		c.mu.Unlock()

		if due.NextItem == "" {
			return
		}

		err := c.flushBatch(batch, due.fileSystems, due.dirtyBytes)
		c.entries.release(batch)
		if err != nil {
			c.onFailure(c.recordFailure(err, c.dst.path))
			return // isFlushing stays set, because any later checkpoint would include this batch
		}

		c.onFlushed(due.Checkpoint)
	}
}

// wait waits for the background flush. Call it only after the last write.
func (c *checkpointer) wait() {
	c.idleOnce.Do(func() { close(c.writersIdle) })
	c.flushing.Wait()
}

// flushRest flushes the entries that no checkpoint includes. Call it after wait.
func (c *checkpointer) flushRest(written fileSystems) error {
	return c.flushBatch(c.entries.current, written, c.dirtyBytes.Load())
}

// recordFailure returns the error to report for a failed flush, and keeps the first one. Even for EROFS, its code is never one
// that tells the client to continue with other sources.
func (c *checkpointer) recordFailure(cause error, path string) error {
	failure := newRefusal(cause, "cannot flush "+path)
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
func (c *checkpointer) failure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// reportCheckpoint tells both sides that a checkpoint is on the disk.
func (r *Receiver) reportCheckpoint(c Checkpoint) {
	r.opts.OnCheckpoint.report(c)
	r.mainLane.putFrame(c.append) // the lane's other users report an error
}
