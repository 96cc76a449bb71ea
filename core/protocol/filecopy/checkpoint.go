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
	NextItem     string // the first item that is not included
	Totals       Result // of the included items
	ProblemCount int64  // how many problems they had; those were reported before any others
}

// CheckpointFunc is called with each checkpoint, in order. It can be nil.
type CheckpointFunc func(Checkpoint)

func (f CheckpointFunc) callIfSet(c Checkpoint) {
	if f != nil {
		f(c)
	}
}

// handleFlushedFrame handles a Flushed frame.
func (f CheckpointFunc) handleFlushedFrame(p []byte) error {
	c, err := parseCheckpoint(p)
	if err == nil {
		f.callIfSet(c)
	}
	return err
}

// EncodeHex returns the checkpoint as the value of an HTTP header.
func (c Checkpoint) EncodeHex() string { return hex.EncodeToString(c.framePayload()) }

// DecodeHexCheckpoint is the inverse of EncodeHex.
func DecodeHexCheckpoint(s string) (Checkpoint, error) {
	p, err := hex.DecodeString(s)
	if err != nil {
		return Checkpoint{}, malformedf("the checkpoint is not hexadecimal")
	}
	return parseCheckpoint(p)
}

func (c Checkpoint) appendFrame(b []byte) []byte { return appendFrame(b, Flushed, c.framePayload()) }

func (c Checkpoint) framePayload() []byte {
	var p []byte
	for _, n := range []int64{c.Totals.Files, c.Totals.Directories, c.Totals.Links, c.Totals.Bytes, c.Totals.KeptBytes, c.ProblemCount} {
		p = appendU64(p, uint64(n))
	}
	return append(p, c.NextItem...)
}

func parseCheckpoint(p []byte) (c Checkpoint, err error) {
	f := fieldReader{unread: p}
	c.Totals = Result{Files: f.nonNegativeI64(), Directories: f.nonNegativeI64(), Links: f.nonNegativeI64(),
		Bytes: f.nonNegativeI64(), KeptBytes: f.nonNegativeI64()}
	c.ProblemCount = f.nonNegativeI64()
	c.NextItem = string(f.rest())
	if err := f.checkFullyRead(); err != nil {
		return c, err
	}
	return c, checkEntryName(1, c.NextItem)
}

// pendingCheckpoint is a checkpoint whose flush has not begun. NextItem is empty if there is none.
type pendingCheckpoint struct {
	Checkpoint
	fileSystemsToFlush fileSystemSet
	dirtyBytes         int64
}

// checkpointer flushes what a receiver has written: finished items in the background, and the rest at the end. It is safe
// for concurrent use.
type checkpointer struct {
	dst            *Destination
	onFlushed      func(Checkpoint)
	onFailure      func(error)               // called if a background flush fails
	unwrittenBytes func(fileSystemSet) int64 // see unwrittenBytes

	entriesToFlush       flushTracker
	bytesSinceCheckpoint atomic.Int64 // bytes of finished files that were written, rather than skipped, since the last checkpoint

	flushWG         sync.WaitGroup // waits for flushPending
	writersIdle     chan struct{}  // closed by markIdleAndWait
	writersIdleOnce sync.Once

	mu            sync.Mutex
	pending       pendingCheckpoint
	isFlushing    bool  // flushPending is running, or has failed
	firstFlushErr error // see flushError
}

func newCheckpointer(dst *Destination, flushed func(Checkpoint), failed func(error)) *checkpointer {
	c := &checkpointer{dst: dst, onFlushed: flushed, onFailure: failed, unwrittenBytes: unwrittenBytes, writersIdle: make(chan struct{})}
	c.entriesToFlush.currentItem = newFlushSet()
	c.entriesToFlush.awaitingCheckpoint = newFlushSet()
	return c
}

// scheduleFlush schedules a flush of everything that was written so far.
func (c *checkpointer) scheduleFlush(checkpoint Checkpoint, written fileSystemSet) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.entriesToFlush.finishItem()
	c.pending.Checkpoint = checkpoint
	c.pending.fileSystemsToFlush = written
	c.pending.dirtyBytes += c.bytesSinceCheckpoint.Swap(0)

	if !c.isFlushing {
		c.isFlushing = true
		c.flushWG.Go(c.flushPending)
	}
}

// flushPending flushes and reports checkpoints until none is due. It continues after a lost connection, because the retry
// starts from the last one.
func (c *checkpointer) flushPending() {
	for {
		c.mu.Lock()
		due, batch := c.pending, c.entriesToFlush.takeFinished()
		c.pending = pendingCheckpoint{}
		c.isFlushing = due.NextItem != ""
		c.mu.Unlock()

		if due.NextItem == "" {
			return
		}

		err := c.flushBatch(batch, due.fileSystemsToFlush, due.dirtyBytes)
		c.entriesToFlush.closeHeldFiles(batch)
		if err != nil {
			c.onFailure(c.recordFailure(err, c.dst.displayPath))
			return // isFlushing stays set, because any later checkpoint would include this batch
		}

		c.onFlushed(due.Checkpoint)
	}
}

// markIdleAndWait waits for the background flush. Call it only after the last write.
func (c *checkpointer) markIdleAndWait() {
	c.writersIdleOnce.Do(func() { close(c.writersIdle) })
	c.flushWG.Wait()
}

// flushUncheckpointed flushes the entries that no checkpoint includes. Call it after markIdleAndWait.
func (c *checkpointer) flushUncheckpointed(written fileSystemSet) error {
	return c.flushBatch(c.entriesToFlush.currentItem, written, c.bytesSinceCheckpoint.Load())
}

// recordFailure returns the error to report for a failed flush, and keeps the first one. Even for EROFS, its code is never one
// that tells the client to continue with other sources.
func (c *checkpointer) recordFailure(cause error, path string) error {
	failure := fileErrorRefusal(cause, "cannot flush "+path)
	if failure.Code != wire.CodeDiskFull {
		failure.Code = wire.CodeInternal
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.firstFlushErr == nil {
		c.firstFlushErr = failure
	}
	return failure
}

// flushError returns why a flush has failed, or nil.
func (c *checkpointer) flushError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.firstFlushErr
}

// reportCheckpoint tells both sides that a checkpoint is on the disk.
func (r *Receiver) reportCheckpoint(c Checkpoint) {
	r.opts.OnCheckpoint.callIfSet(c)
	r.conn.queueFrame(c.appendFrame) // the other users report an error
}
